//! Shows the library's log: all of it with `--verbose`, and otherwise only its first warning of a fast clock.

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
    let drift = DriftWarning {
        out,
        once: Once::new(),
    };
    tracing_subscriber::registry()
        .with((args.verbose && !out.json).then_some(lines))
        .with((!args.quiet).then_some(drift))
        .with(LevelFilter::INFO)
        .init();
}

/// Reports steady drift, because only the operator can raise `drift.factor`. Cron mails every line, so this ignores a
/// single step, which the lease absorbs, and a slow clock, which only keeps keys longer.
struct DriftWarning {
    out: Out,
    once: Once,
}

impl<S: Subscriber> Layer<S> for DriftWarning {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut drift = Drift::default();
        event.record(&mut drift);
        if drift.ppm > 0 {
            let (node, percent) = (drift.node, drift.ppm as f64 / 1e4);
            let text = format!(
                "the clock of {node} runs at least {percent:.2}% faster than this machine's, which is over half of \
                 drift.factor; drift beyond that factor can let a command outlive its lock, so run \
                 `quorumlock check --drift` here"
            );
            self.once.call_once(|| self.out.report("warning", text));
        }
    }
}

/// The fields of the library's warning of steady drift. In any other event, `ppm` stays zero.
#[derive(Default)]
struct Drift {
    node: String,
    /// The rate in parts per million, which is negative for a slow clock.
    ppm: i64,
}

impl Visit for Drift {
    fn record_i64(&mut self, field: &Field, value: i64) {
        if field.name() == "drift_ppm" {
            self.ppm = value;
        }
    }

    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        if field.name() == "node" {
            self.node = format!("{value:?}");
        }
    }
}
