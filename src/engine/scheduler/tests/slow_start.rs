//! When the window's slow start begins and ends, on a route of 200 ms.

use super::*;

/// A client whose backlog always fills its window.
struct Saturated {
    scheduler: Scheduler,
    now: Instant,
}

impl Saturated {
    fn new() -> Self {
        let mut scheduler = Scheduler::new(5, TIMEOUT);
        (0..2_000).for_each(|lock| scheduler.push_round(LockId(lock), START));
        Saturated {
            scheduler,
            now: START,
        }
    }

    /// Starts all jobs that the window admits, and answers them after `latency`. Returns their number.
    fn round_trip(&mut self, latency: Duration) -> usize {
        let jobs = start_all(&mut self.scheduler, self.now);
        let sample = Sample {
            started: self.now,
            ended: self.now.after(latency),
            timeout: TIMEOUT,
            answered: true,
        };
        for job in &jobs {
            self.scheduler.finished(job.class(), sample);
        }
        self.now = sample.ended;
        jobs.len()
    }
}

/// The grown window would not fit into the first round trip of a new TCP connection.
#[test]
fn lost_quorum_restarts_the_slow_start() {
    let mut client = Saturated::new();
    let [first, .., grown] = [ms(200); 4].map(|latency| client.round_trip(latency));
    assert!(grown > 4 * first, "{first}, then {grown}");
    let no_quorum = Capability {
        grant: false,
        extend: false,
        attach: false,
    };
    assert_eq!(client.scheduler.next(no_quorum, |_| true, client.now), None);
    assert_eq!(client.round_trip(ms(200)), first);
}

/// The slow start is still far below the window that it aims for. Shrinking only that would leave the queue standing.
#[test]
fn queue_during_the_slow_start_lowers_the_load_at_once() {
    let mut client = Saturated::new();
    let [_, queued, next] = [200, 450, 200].map(|latency| client.round_trip(ms(latency)));
    assert!(next < queued * 3 / 4, "{queued}, then {next}");
}
