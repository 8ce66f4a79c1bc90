//! Shows the library's log: all of it with `--verbose`, and otherwise only its first warning of a fast clock.

use std::fmt::Debug;
use std::sync::Once;

use tracing::field::Field;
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
        let (mut node, mut rate) = (String::new(), String::new());
        event.record(&mut |field: &Field, value: &dyn Debug| match field.name() {
            "node" => node = format!("{value:?}"),
            // This field has a sign only in the warning of steady drift, where it is a percentage.
            "at_least" => rate = format!("{value:?}"),
            _ => {}
        });
        if let Some(rate) = rate.strip_prefix('+') {
            let text = format!(
                "the clock of {node} runs at least {rate} faster than this machine's, which is over half of \
                 drift.factor; drift beyond that factor can let a command outlive its lock, so run \
                 `quorumlock check --drift` here"
            );
            self.once.call_once(|| self.out.report("warning", text));
        }
    }
}
