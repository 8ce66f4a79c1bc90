//! `check --drift`.

use std::time::Duration;

use anstyle::AnsiColor;
use quorumlock::admin::DriftVerdict;
use quorumlock::{Client, Config};

use super::exit::{self, Failure};
use super::out::Out;
use super::progress::{self, countdown};

pub(crate) async fn check(config: Config, span: Duration, out: Out) -> Result<u8, Failure> {
    let client = Client::with_config(config)?;
    let describe = async |waited: Duration| {
        format!(
            "measuring the clocks: {} left",
            countdown(span.saturating_sub(waited))
        )
    };
    let report = progress::during(client.check_drift(span), out, describe).await?;
    let failed = report
        .nodes
        .iter()
        .filter(|node| node.fault.is_some())
        .count();
    let (colour, code) = if 2 * failed >= report.nodes.len() {
        (AnsiColor::Red, exit::UNAVAILABLE)
    } else if !report.good {
        (AnsiColor::Red, exit::NO)
    } else if report
        .nodes
        .iter()
        .all(|node| node.verdict == DriftVerdict::Within)
    {
        (AnsiColor::Green, exit::OK)
    } else {
        (AnsiColor::Yellow, exit::OK)
    };
    let value = serde_json::to_value(&report).unwrap_or_default();
    out.result(&value, &report.to_string(), Some(colour))?;
    Ok(code)
}
