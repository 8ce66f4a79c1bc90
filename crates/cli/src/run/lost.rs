//! Reports a lost lock: what happened to the job, why, and what to do.

use quorumlock::{Held, Loss, LossCause, LossKind};

use super::super::out::Out;
use super::plan::Plan;
use super::supervise::End;

/// Reports that the job was stopped for `loss`. Returns the class of its cause.
pub(super) async fn report_stop(plan: &Plan<'_>, loss: Loss, end: &mut End, out: Out) -> LossKind {
    let observed = match end.cause.take() {
        Some(cause) => cause.await.ok().flatten(),
        None => None,
    };
    let (cause, kind) = if end.by_watchdog {
        let text =
            "quorumlock was paused for most of the lease, so its watchdog killed the command";
        (text.to_owned(), LossKind::Paused)
    } else if loss == Loss::MaxHold {
        let text = format!("{loss}; find out why the job took so long, or raise --max-hold");
        (text, LossKind::Other)
    } else {
        describe(loss, observed)
    };
    // A longer lease bridges only trouble that passes. Every other cause names its own remedy.
    let advice = match kind {
        LossKind::Outage | LossKind::Slow | LossKind::Paused => {
            format!("; {}", plan.outage_advice())
        }
        _ => String::new(),
    };
    let name = plan.name();
    out.report(
        "lost",
        format!("stopped the job, because lock {name} was lost: {cause}{advice}"),
    );
    kind
}

/// Reports a `loss` that was noticed only after the job had ended by itself with `code`.
pub(super) async fn report_after_end(plan: &Plan<'_>, loss: Loss, held: &Held, code: u8, out: Out) {
    let (name, (cause, _)) = (plan.name(), describe(loss, held.loss_cause().await));
    let text = format!(
        "the job has ended with status {code}, but another holder may have overlapped it, because lock {name} was \
         lost: {cause}"
    );
    out.report("lost", text);
}

fn describe(loss: Loss, observed: Option<LossCause>) -> (String, LossKind) {
    match observed {
        Some(cause) => (cause.to_string(), cause.kind()),
        None => (loss.to_string(), LossKind::Other),
    }
}
