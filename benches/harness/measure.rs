//! Measurements of this process and of the nodes.

use std::{fs, time::Duration};

use support::Cluster;

/// The work of one node, as a mean over all nodes.
#[derive(Clone, Copy)]
pub struct NodeWork {
    /// Includes the commands inside scripts.
    pub commands: f64,
    /// Bytes.
    pub received: f64,
    pub sent: f64,
    pub connections: f64,
    pub cpu_millis: f64,
}

impl NodeWork {
    /// The work since the servers started.
    pub fn read(servers: &Cluster) -> Self {
        let infos = Vec::from_iter(
            servers
                .iter()
                .map(|server| server.patient_probe().info("default")),
        );
        let mean = |field: &str| {
            let values = infos
                .iter()
                .map(|info| info[field].parse::<f64>().expect("a number"));
            values.sum::<f64>() / infos.len() as f64
        };
        NodeWork {
            commands: mean("total_commands_processed"),
            received: mean("total_net_input_bytes"),
            sent: mean("total_net_output_bytes"),
            connections: mean("total_connections_received"),
            cpu_millis: 1e3 * (mean("used_cpu_sys") + mean("used_cpu_user")),
        }
    }

    pub fn minus(self, other: Self) -> Self {
        self.combine(other, |own, other| own - other)
    }

    pub fn per(self, divisor: f64) -> Self {
        self.combine(self, |own, _| own / divisor)
    }

    fn combine(self, other: Self, by: impl Fn(f64, f64) -> f64) -> Self {
        NodeWork {
            commands: by(self.commands, other.commands),
            received: by(self.received, other.received),
            sent: by(self.sent, other.sent),
            connections: by(self.connections, other.connections),
            cpu_millis: by(self.cpu_millis, other.cpu_millis),
        }
    }
}

/// The CPU time of this process, all threads and the kernel's share included.
pub fn cpu_time() -> Duration {
    let mut usage = std::mem::MaybeUninit::<libc::rusage>::zeroed();
    // SAFETY: getrusage fills the struct that it is given; all zeroes are a valid rusage.
    let usage = unsafe {
        assert_eq!(libc::getrusage(libc::RUSAGE_SELF, usage.as_mut_ptr()), 0);
        usage.assume_init()
    };
    [usage.ru_utime, usage.ru_stime]
        .iter()
        .map(|time| {
            let seconds = u64::try_from(time.tv_sec).expect("no negative CPU time");
            let micros = u64::try_from(time.tv_usec).expect("no negative CPU time");
            Duration::from_secs(seconds) + Duration::from_micros(micros)
        })
        .sum()
}

/// The CPU time of a process's threads in microseconds, and how often they were switched in. Both are zero without
/// Linux's scheduler statistics.
pub fn scheduler_totals(pid: u32) -> [f64; 2] {
    let threads = fs::read_dir(format!("/proc/{pid}/task"))
        .into_iter()
        .flatten()
        .flatten();
    let texts = Vec::from_iter(
        threads.flat_map(|thread| fs::read_to_string(thread.path().join("schedstat"))),
    );
    let total = |column: usize| -> f64 {
        texts
            .iter()
            .filter_map(|text| text.split_whitespace().nth(column)?.parse::<f64>().ok())
            .sum()
    };
    [total(0) / 1e3, total(2)]
}

/// The resident set size of this process, in bytes.
pub fn resident() -> u64 {
    let text = fs::read_to_string("/proc/self/statm").unwrap_or_default();
    let pages = text.split(' ').nth(1).and_then(|pages| pages.parse().ok());
    pages.unwrap_or(0) * 4096
}

/// The peak resident set size of this process, in bytes.
pub fn peak_resident() -> u64 {
    let text = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = text.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let kilobytes = line.and_then(|line| line.split_whitespace().next()?.parse().ok());
    kilobytes.unwrap_or(0) * 1024
}
