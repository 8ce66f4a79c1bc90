//! Shows the library's log: all of it with `--verbose`, and otherwise only the first warnings of dangers to the lock.

use std::fmt::Debug;
use std::sync::Once;

use tracing::field::{Field, Visit};
use tracing::level_filters::LevelFilter;
use tracing::{Event, Subscriber};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};
use tracing_subscriber::util::SubscriberInitExt;

use super::super::args::Run;
use super::super::out::{Lines, Out};

pub(super) fn start(args: &Run, out: Out) {
    let lines = tracing_subscriber::fmt::layer()
        .with_writer(|| Lines)
        .with_ansi(false)
        .with_target(false);
    let dangers = Dangers {
        out,
        drift: Once::new(),
        eviction: Once::new(),
    };
    tracing_subscriber::registry()
        .with((args.verbose && !out.json).then_some(lines))
        .with((!args.quiet).then_some(dangers))
        .with(LevelFilter::INFO)
        .init();
}

/// Reports what can give a lock two holders until the operator acts: steady drift, and the eviction of held locks. Cron
/// mails every line, so this ignores a single step of a clock, which the lease absorbs, and a slow clock, which only
/// keeps keys longer.
struct Dangers {
    out: Out,
    drift: Once,
    eviction: Once,
}

impl<S: Subscriber> Layer<S> for Dangers {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut fields = Fields::default();
        event.record(&mut fields);
        if let Some(policy) = fields.policy {
            let text = format!("{} has {policy}: {}", fields.node, fields.message);
            self.eviction.call_once(|| self.out.report("warning", text));
        } else if fields.ppm > 0 {
            let (node, percent) = (fields.node, fields.ppm as f64 / 1e4);
            let text = format!(
                "the clock of {node} runs at least {percent:.2}% faster than this machine's, which is over half of \
                 drift.factor; drift beyond that factor can let a command outlive its lock, so run \
                 `quorumlock check --drift` here"
            );
            self.drift.call_once(|| self.out.report("warning", text));
        }
    }
}

/// The fields of the library's two warnings. In any other event, `ppm` stays zero and `policy` stays `None`.
#[derive(Default)]
struct Fields {
    node: String,
    message: String,
    /// The node's `maxmemory-policy`.
    policy: Option<String>,
    /// The rate in parts per million, which is negative for a slow clock.
    ppm: i64,
}

impl Visit for Fields {
    fn record_i64(&mut self, field: &Field, value: i64) {
        if field.name() == "drift_ppm" {
            self.ppm = value;
        }
    }

    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        match field.name() {
            "node" => self.node = format!("{value:?}"),
            "message" => self.message = format!("{value:?}"),
            "policy" => self.policy = Some(format!("{value:?}")),
            _ => {}
        }
    }
}
