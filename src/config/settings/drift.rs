//! The settings that would cover a measured drift.

use std::time::Duration;

use crate::config::check::least_restart_delay;
use crate::config::table::Values;
use crate::config::{Settings, show};
use crate::quorum::{Drift, clock_rate};

impl Settings {
    /// The largest difference in clock rates that the drift allowance covers.
    pub(crate) fn allowed_rate(&self) -> f64 {
        clock_rate::allowed(self.drift, self.max_ttl)
    }

    pub(crate) fn drift_margin(&self) -> Duration {
        self.given.drift_margin
    }

    /// The lines of a config file that cover twice `rate` and twice `step`. No value is below its default, because
    /// today's drift is no bound on tomorrow's. There are none if the allowance would take over half of a lease.
    pub(crate) fn lines_for_drift(&self, rate: Option<f64>, step: Option<Duration>) -> Vec<String> {
        let (default, given) = (Values::default(), &self.given);
        let (mut factor, mut margin) = (given.drift_factor, given.drift_margin);
        let mut lines = Vec::new();
        if let Some(rate) = rate {
            factor = ((rate * 200.0).ceil() / 100.0).max(default.drift_factor);
            lines.push(format!("drift.factor = {factor}"));
        }
        if let Some(step) = step {
            let twice = Duration::from_millis((step.as_secs_f64() * 2e3).ceil() as u64);
            margin = default.drift_margin.saturating_add(twice);
            lines.push(format!("drift.margin = \"{}\"", show(margin)));
        }
        let is_usable = |drift: &Drift| drift.allowance(self.ttl) <= self.ttl / 2;
        let Some(drift) = Drift::new(factor, margin).filter(is_usable) else {
            return Vec::new();
        };
        // A larger factor raises the shortest valid `restart_delay`. The default follows it, but a value that the user
        // has set must be raised too, or the proposed settings would be refused.
        let least = least_restart_delay(self.max_ttl, drift);
        if rate.is_some() && given.restart_delay.is_some_and(|delay| delay < least) {
            lines.push(format!("restart_delay = \"{}s\"", least.as_secs() + 1));
        }
        lines
    }
}
