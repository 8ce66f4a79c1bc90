//! The result of a measurement of drift.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use crate::config::{Settings, show};
use crate::proto::Fault;
use crate::quorum::clock_rate::{self, Bounds, Reading, WARN_SHARE};

/// The result of [`Client::check_drift`](crate::Client::check_drift). Rates are fractions, as `drift.factor` is.
///
/// `Display` prints it for people. With the feature `serde` it can be serialised, and unknown values are `null`.
#[derive(Clone, Debug, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct DriftReport {
    /// The version of the JSON format, which is 1. Fields may be added, but are never changed or removed.
    pub format: u32,
    /// Whether every node has answered, and no clock needs action. Slow replies alone do not make it false.
    pub good: bool,
    /// The largest rate that the settings cover: `drift.factor`, plus `drift.margin` as a share of `max_ttl`.
    pub allowed: f64,
    /// The nodes, in the order of the configuration.
    pub nodes: Vec<NodeDrift>,
    /// Lines of TOML that cover twice the measured drift, and are never below the defaults. There are none if the
    /// settings suffice, or if the allowance would take over half of the TTL.
    pub config: Vec<String>,
    #[cfg_attr(feature = "serde", serde(skip))]
    span: Duration,
}

/// One node's clock, compared with this machine's.
#[derive(Clone, Debug, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct NodeDrift {
    /// Host and port, or the socket's path.
    pub name: String,
    /// Whether the settings cover this clock.
    pub verdict: DriftVerdict,
    /// How much faster the clock runs: 0.02 is 2 % faster, and a negative rate is slower. If the rate has changed, this
    /// is the worst one. A single step does not count, but repeated steps do.
    pub rate: Option<f64>,
    /// The true rate is at most this far from `rate`, whatever the delays in the network were.
    pub error: Option<f64>,
    /// The largest step of the clock, in milliseconds, if one was seen. It is negative for a step back.
    pub step_ms: Option<f64>,
    /// Why the node did not answer at the start or at the end of the measurement.
    pub fault: Option<Fault>,
}

/// Whether the drift allowance covers a clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[cfg_attr(feature = "serde", serde(rename_all = "lowercase"))]
#[non_exhaustive]
pub enum DriftVerdict {
    /// The rate is certainly within the allowance.
    Within,
    /// The replies were too few, slow or uneven to tell.
    Unknown,
    /// The rate certainly uses over half of the allowance.
    Tight,
    /// The rate is certainly beyond the allowance.
    Beyond,
    /// The rate raises no alarm, but the clock made a step that is larger than `drift.margin`.
    Stepped,
}

impl DriftVerdict {
    fn is_alarm(self) -> bool {
        !matches!(self, DriftVerdict::Within | DriftVerdict::Unknown)
    }
}

impl DriftReport {
    pub(super) fn new(
        settings: &Settings,
        span: Duration,
        names: &[Arc<str>],
        series: Vec<(Vec<Reading>, Option<Fault>)>,
    ) -> Self {
        let (allowed, margin) = (
            settings.allowed_rate(),
            settings.drift_margin().as_secs_f64(),
        );
        let (mut nodes, mut high_rates, mut large_steps) = (Vec::new(), Vec::new(), Vec::new());
        for (name, (readings, fault)) in names.iter().zip(series) {
            let clock = clock_rate::analyse(&readings);
            let (rate, step) = (
                clock.map(|clock| clock.rate),
                clock.and_then(|clock| clock.step),
            );
            let high_rate = rate.filter(|rate| rate.at_least() > allowed * WARN_SHARE);
            let large_step = step.filter(|step| step.at_least() > margin);
            high_rates.extend(high_rate);
            large_steps.extend(large_step);
            nodes.push(NodeDrift {
                name: name.to_string(),
                verdict: match rate {
                    Some(rate) if rate.at_least() > allowed => DriftVerdict::Beyond,
                    _ if high_rate.is_some() => DriftVerdict::Tight,
                    _ if large_step.is_some() => DriftVerdict::Stepped,
                    Some(rate) if rate.at_most() <= allowed => DriftVerdict::Within,
                    _ => DriftVerdict::Unknown,
                },
                rate: rate.map(Bounds::middle),
                error: rate.map(Bounds::error),
                step_ms: step.map(|step| step.middle() * 1e3),
                fault,
            });
        }
        let worst = |all: Vec<Bounds>| all.into_iter().map(Bounds::at_most).reduce(f64::max);
        let step = worst(large_steps)
            .map(|step| Duration::try_from_secs_f64(step).unwrap_or(Duration::MAX));
        DriftReport {
            format: 1,
            good: nodes
                .iter()
                .all(|node| node.fault.is_none() && !node.verdict.is_alarm()),
            allowed,
            nodes,
            config: settings.lines_for_drift(worst(high_rates), step),
            span,
        }
    }

    fn write_advice(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let is_alarm = |node: &NodeDrift| node.verdict.is_alarm();
        let is_unclear =
            |node: &NodeDrift| node.verdict == DriftVerdict::Unknown && node.fault.is_none();
        if self.nodes.len() > 1 && self.nodes.iter().all(is_alarm) {
            writeln!(
                f,
                "All nodes are affected, so suspect this machine's clock first."
            )?;
        }
        if !self.config.is_empty() {
            writeln!(
                f,
                "Repair the time daemon, or put this into the config of every client:\n"
            )?;
            writeln!(f, "{}", self.config.join("\n"))
        } else if self.nodes.iter().any(is_alarm) {
            writeln!(
                f,
                "Repair the time daemon: covering this would take over half of the ttl."
            )
        } else if self.nodes.iter().any(is_unclear) {
            writeln!(f, "Measure for longer: the error shrinks in proportion.")
        } else if self.good {
            writeln!(f, "No change is needed.")
        } else {
            writeln!(
                f,
                "Repair the nodes that failed: quorumlock check has advice."
            )
        }
    }
}

impl fmt::Display for DriftReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verdicts = || self.nodes.iter().map(|node| node.verdict);
        let headline = if verdicts().any(DriftVerdict::is_alarm) {
            "the drift allowance is too small"
        } else if verdicts().all(|verdict| verdict == DriftVerdict::Within) {
            "the drift allowance covers all clocks"
        } else {
            "cannot tell whether the drift allowance covers all clocks"
        };
        let (span, allowed) = (show(self.span), self.allowed * 100.0);
        writeln!(
            f,
            "{headline}\n\nrates against this machine's clock, over {span}; {allowed:.2} % is allowed"
        )?;
        let width = self
            .nodes
            .iter()
            .map(|node| node.name.chars().count())
            .max()
            .unwrap_or(0);
        for node in &self.nodes {
            write!(f, "{:width$}", node.name)?;
            // Long names get a line of their own, so that the figures fit into 80 columns.
            if width > 30 {
                writeln!(f)?;
            }
            node.write_result(f)?;
        }
        writeln!(f)?;
        let nodes = self.nodes.iter();
        let faults = nodes.filter_map(|node| Some((&*node.name, node.fault.as_ref()?)));
        for line in Fault::describe_alike(faults) {
            writeln!(f, "{line}")?;
        }
        self.write_advice(f)
    }
}

impl NodeDrift {
    fn write_result(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some((rate, error)) = self.rate.zip(self.error) {
            // The printed error also covers the rounding of the rate. Adding 0.0 turns -0.0 into 0.0.
            let rounded = (rate * 1e4).round() + 0.0;
            let error = (error * 1e4 + (rate * 1e4 - rounded).abs()).ceil();
            write!(f, "  {:+.2} ± {:.2} %", rounded / 100.0, error / 100.0)?;
        }
        let verdict = match self.verdict {
            DriftVerdict::Within => "within the allowance",
            DriftVerdict::Unknown => "cannot tell",
            DriftVerdict::Tight => "over half of the allowance",
            DriftVerdict::Beyond => "BEYOND the allowance",
            DriftVerdict::Stepped => "a step beyond drift.margin",
        };
        writeln!(f, "  {verdict}")?;
        match self.step_ms {
            Some(step) if step > 0.0 => writeln!(
                f,
                "  set forward by {step:.0} ms, or this machine was paused"
            ),
            Some(step) => writeln!(f, "  set back by {:.0} ms", -step),
            None => Ok(()),
        }
    }
}
