//! Metrics for operators, through the [`metrics`](https://docs.rs/metrics) facade (feature `metrics`).
//!
//! The library reports to the recorder that the program has installed, such as `metrics-exporter-prometheus` in
//! `examples/prometheus.rs`. Without a recorder nothing is counted, at almost no cost. Recorders of `metrics` 0.24 and
//! of 0.25 both receive all metrics.
//!
//! **Install the recorder before the first lock is requested.** A client registers its metrics when it starts, and
//! never reports gauges if there was no recorder then. A background thread passes values to the recorder a few
//! milliseconds later. So a slow recorder delays no lock, and a thread-local one (`metrics::with_local_recorder`)
//! receives nothing. If a recorder falls 100,000 events behind, counters and histograms lose events, but gauges stay
//! correct.
//!
//! Call [`describe`] once after installing the recorder, to give it the units and help texts.
//!
//! | metric | kind | labels | what it counts |
//! |---|---|---|---|
//! | `quorumlock_acquires_total` | counter | `outcome`: granted, contended, unavailable, rejected, too_slow, cancelled, closed | acquisitions that have ended |
//! | `quorumlock_acquire_wait_seconds` | histogram | | how long the granted ones have waited |
//! | `quorumlock_acquire_rounds` | histogram | | rounds until the answer; 0 where the lock was handed over inside the client |
//! | `quorumlock_waiters` | gauge | | acquisitions that are in progress, waiting or in a round |
//! | `quorumlock_rounds_total` | counter | `outcome`: granted, contended, unavailable, rejected, too_slow | rounds that were decided |
//! | `quorumlock_grants_total` | counter | `margin`: 0, 1, … | grants of three nodes or more, by how many healthy nodes there were beyond the quorum |
//! | `quorumlock_fencing_second_trips_total` | counter | | rounds that needed a second round trip to raise the fencing registers |
//! | `quorumlock_late_grants_released_total` | counter | | grants that arrived after their round had ended, and whose release was already sent |
//! | `quorumlock_node_round_trip_seconds` | histogram | `node` | from the start of a round or an extension to the node's answer: what `node_timeout` is compared with |
//! | `quorumlock_node_failures_total` | counter | `node`, `kind` | requests that the node did not take, or answered with an error. Those that were skipped because it is far behind have the kind overloaded |
//! | `quorumlock_node_state` | gauge | `node`, `state`: connecting, ready, suspect, restarting, excluded, down | how many clients of the process see the node in this state |
//! | `quorumlock_node_drift_allowance_used_ratio` | gauge | `node` | the share of the drift allowance that the node's clock certainly uses, by running faster or slower than this machine's. It is the latest estimate of any client of the process, and changes only while locks are used |
//! | `quorumlock_held_locks` | gauge | | locks that are held |
//! | `quorumlock_hold_seconds` | histogram | | how long a holder had its lock, when it has released or lost it |
//! | `quorumlock_handoffs_total` | counter | | locks that were handed over inside the client |
//! | `quorumlock_extensions_total` | counter | `outcome`: renewed, unconfirmed, lost | extensions that were decided |
//! | `quorumlock_extension_lag_seconds` | histogram | | how late an extension began after it was due |
//! | `quorumlock_extension_validity_left_seconds` | histogram | | what was left of the old validity when an extension had its quorum: how near a loss was |
//! | `quorumlock_losses_total` | counter | `cause`: expired, deleted, taken, frozen, max_hold | locks that were lost before their holder released them |
//! | `quorumlock_unlocked_runs_total` | counter | | runs of [fail-open](crate::FailOpen) work that began without the lock |
//! | `quorumlock_flush_bytes` | histogram | | bytes in one write to a node |
//! | `quorumlock_flush_requests` | histogram | | requests in one write to a node |
//!
//! A grant is decided as soon as a quorum has answered, but its margin is counted only when the last node has answered
//! or disconnected. An answer that arrives after the release counts neither for the margin nor as a round trip.
//! Attaching a ticket counts as a round, but not as an acquisition. The series for a kind of failure appears when such
//! a failure first occurs; all other series exist from the start, at zero. Node states are updated only when the client
//! is active.
//!
//! `node` is the configured address, without credentials. No label contains a resource or an owner, because their
//! cardinality is unbounded.
//!
//! Give the Prometheus exporter buckets. Without them it exports summaries, which the dashboard and the alerts cannot
//! read. `examples/prometheus.rs` has finer buckets for each unit. If you set its `idle_timeout`, use at least 10 s,
//! and leave gauges out: a longer pause of the process could remove them for as long as the client lives.
//!
//! ```
//! # #[cfg(feature = "test-util")] {
//! // Before the first lock:
//! // metrics_exporter_prometheus::PrometheusBuilder::new()
//! //     .set_buckets(&[0.001, 0.005, 0.025, 0.1, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0])?
//! //     .install()?;
//! quorumlock::metrics::describe();
//! assert!(quorumlock::metrics::names().any(|name| name == "quorumlock_losses_total"));
//! # }
//! ```

use self::Kind::{Counter, Gauge, Histogram};

/// How a metric behaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A count that only grows.
    Counter,
    /// A current value. Counts are summed over the clients of a process.
    Gauge,
    /// A distribution of observed values, counted in buckets.
    Histogram,
}

/// The definition of one metric.
#[derive(Debug)]
pub(crate) struct Metric {
    pub(crate) name: &'static str,
    pub(crate) kind: Kind,
    /// The name of the label, other than `node`, that distinguishes the metric's series. Empty if there is none.
    pub(crate) label: &'static str,
    /// A one-sentence description, which exporters show as the help text.
    help: &'static str,
}

macro_rules! metrics {
    ($($id:ident: $kind:ident $name:literal $(by $label:literal)?, $help:literal;)*) => {
        $(pub(crate) const $id: Metric = Metric {
            name: $name,
            kind: $kind,
            label: concat!($($label)?),
            help: $help,
        };)*
        pub(crate) const ALL: &[Metric] = &[$($id),*];
    };
}

metrics! {
    ACQUIRES: Counter "quorumlock_acquires_total" by "outcome",
        "Acquisitions that have ended, by outcome.";
    ACQUIRE_WAIT: Histogram "quorumlock_acquire_wait_seconds",
        "How long acquisitions that were granted have waited.";
    ACQUIRE_ROUNDS: Histogram "quorumlock_acquire_rounds",
        "Rounds that an acquisition made until its answer, 0 if it was handed the lock.";
    WAITERS: Gauge "quorumlock_waiters",
        "Acquisitions that are in progress, waiting or in a round.";
    ROUNDS: Counter "quorumlock_rounds_total" by "outcome",
        "Rounds of requests to all nodes that were decided, by outcome.";
    GRANTS: Counter "quorumlock_grants_total" by "margin",
        "Grants, by the number of healthy nodes beyond the quorum.";
    SECOND_TRIPS: Counter "quorumlock_fencing_second_trips_total",
        "Rounds that had to raise fencing registers, which takes a second round trip.";
    LATE_GRANTS: Counter "quorumlock_late_grants_released_total",
        "Answers of nodes that granted when the round was over, and are being released.";
    NODE_ROUND_TRIP: Histogram "quorumlock_node_round_trip_seconds",
        "From the start of a round or an extension to the node's answer.";
    NODE_FAILURES: Counter "quorumlock_node_failures_total" by "kind",
        "Requests that a node did not take or answered with an error, by kind.";
    NODE_STATE: Gauge "quorumlock_node_state" by "state",
        "How many clients of this process see the node in this state.";
    NODE_DRIFT: Gauge "quorumlock_node_drift_allowance_used_ratio",
        "The share of the drift allowance that the node's clock certainly uses.";
    HELD_LOCKS: Gauge "quorumlock_held_locks",
        "Locks that are held now.";
    HOLD: Histogram "quorumlock_hold_seconds",
        "How long locks were held, by each holder.";
    HANDOFFS: Counter "quorumlock_handoffs_total",
        "Locks that were handed over inside the client, without asking the nodes.";
    EXTENSIONS: Counter "quorumlock_extensions_total" by "outcome",
        "Extensions that were decided, by outcome.";
    EXTENSION_LAG: Histogram "quorumlock_extension_lag_seconds",
        "How late extensions began, after they were due.";
    VALIDITY_LEFT: Histogram "quorumlock_extension_validity_left_seconds",
        "How much of the old validity was left when an extension had its quorum.";
    LOSSES: Counter "quorumlock_losses_total" by "cause",
        "Locks that were lost before their holder released them, by cause.";
    UNLOCKED_RUNS: Counter "quorumlock_unlocked_runs_total",
        "Runs of fail-open work that began without the lock, during an outage.";
    FLUSH_BYTES: Histogram "quorumlock_flush_bytes",
        "Bytes of the requests that go to a node in one piece.";
    FLUSH_REQUESTS: Histogram "quorumlock_flush_requests",
        "Requests that go to a node in one piece.";
}

/// Registers the unit and help text of one metric through the given version of the `metrics` crate.
macro_rules! describe_to {
    ($facade:ident, $metric:ident) => {
        let Metric { name, help, .. } = *$metric;
        let unit = match name {
            _ if name.ends_with("_seconds") => ::$facade::Unit::Seconds,
            _ if name.ends_with("_bytes") => ::$facade::Unit::Bytes,
            _ => ::$facade::Unit::Count,
        };
        match $metric.kind {
            Counter => ::$facade::describe_counter!(name, unit, help),
            Gauge => ::$facade::describe_gauge!(name, unit, help),
            Histogram => ::$facade::describe_histogram!(name, unit, help),
        }
    };
}

/// Registers the unit and help text of each metric with the installed recorder.
pub fn describe() {
    for metric in ALL {
        describe_to!(metrics, metric);
        describe_to!(metrics_0_25, metric);
    }
}

/// The name of every metric, in the order of the table above.
pub fn names() -> impl Iterator<Item = &'static str> {
    ALL.iter().map(|metric| metric.name)
}
