//! What the plain check says about the clocks' rates.

use crate::admin::check::measure::Measurement;
use crate::config::Settings;
use crate::proto::{Finding, Severity};

/// The plain check is too short to confirm the allowance on most networks. It says so only if its error could hide a
/// gross rate, such as chrony's 8 %.
const GROSS: f64 = 0.05;

pub(in crate::admin::check) fn findings(
    settings: &Settings,
    measurements: &[Measurement],
) -> Vec<Finding> {
    let allowed = settings.allowed_rate();
    let (mut beyond, mut unknown) = (Vec::new(), 0);
    for Measurement { report, rate, .. } in measurements {
        match rate {
            Some(rate) if rate.at_least() > allowed => {
                let (middle, error) = (rate.middle() * 100.0, rate.error() * 100.0);
                beyond.push(format!("{} by {middle:+.1}±{error:.1}%", report.name));
            }
            Some(rate) if rate.at_most() > allowed.max(GROSS) => unknown += 1,
            _ => {}
        }
    }
    let mut findings = Vec::new();
    if !beyond.is_empty() {
        let measured = format!(
            "clocks drift from this machine's by more than drift.factor allows ({:.1}%), so a lock can be lost or \
             have two holders: {}",
            allowed * 100.0,
            beyond.join(", ")
        );
        let remedy = "repair the time daemon, or raise drift.factor: quorumlock check --drift gives the value";
        findings.push(Finding::new(Severity::Critical, measured, remedy));
    }
    if unknown > 0 {
        let measured = format!(
            "cannot tell whether clocks drift: the readings of {unknown} of {} nodes are too slow or uneven",
            measurements.len()
        );
        findings.push(Finding::note(
            measured,
            "quorumlock check --drift measures for longer",
        ));
    }
    findings
}
