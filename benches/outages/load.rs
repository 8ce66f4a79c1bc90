//! Measures what the clients cost a healthy node.

use serde::{Deserialize, Serialize};
use support::{Probe, Server};

use crate::history::now;
use crate::workload::CLIENTS;

/// One node's work for one client in a minute.
#[derive(Clone, Copy, Debug, Default, Deserialize, Serialize)]
pub struct Load {
    /// Includes the commands inside scripts.
    pub commands: f64,
    pub connections: f64,
}

pub struct Meter {
    probe: Probe,
    start: f64,
    before: [f64; 2],
}

impl Meter {
    pub fn start(server: &Server) -> Self {
        let mut probe = server.patient_probe();
        let before = counters(&mut probe);
        Self {
            probe,
            start: now(),
            before,
        }
    }

    pub fn stop(mut self) -> Load {
        let after = counters(&mut self.probe);
        let client_minutes = CLIENTS as f64 * (now() - self.start) / 60.0;
        let [commands, connections] =
            [0, 1].map(|index| (after[index] - self.before[index]) / client_minutes);
        Load {
            commands,
            connections,
        }
    }
}

fn counters(probe: &mut Probe) -> [f64; 2] {
    let stats = probe.info("stats");
    ["total_commands_processed", "total_connections_received"]
        .map(|name| stats[name].parse().expect("a number"))
}
