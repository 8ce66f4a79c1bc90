//! Callers that hold a permit of one semaphore for a while, and ask again at once.

use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use futures::future::join_all;
use harness::library::{Client, FOREVER, Library, PATIENT_TIMEOUT, new_name};
use harness::table::count;
use tokio::task::JoinSet;
use tokio::time::sleep;

#[derive(Clone, Copy)]
pub struct Crowd {
    pub permits: usize,
    pub clients: usize,
    /// The number of callers in each client.
    pub tasks: usize,
    /// The mean time for which a caller holds its permit. The times vary, so that the releases do not come in waves.
    pub hold: Duration,
}

/// The titles of [`Crowd::cells`].
pub const TITLES: &str = "permits | clients | tasks in each | hold";

pub struct Outcome {
    pub grants_a_second: f64,
    /// The mean share of the permits that callers held.
    pub in_use: f64,
    /// The longest wait that ended in a grant. A caller that is never served shows in `unserved`.
    pub longest_wait: Duration,
    pub unserved: usize,
}

struct Grant {
    caller: usize,
    waited: Duration,
    held: Range<Instant>,
}

impl Crowd {
    pub fn cells(self) -> String {
        let sizes = [self.permits, self.clients, self.tasks].map(count);
        format!(
            "{} | {} ms",
            sizes.join(" | "),
            count(self.hold.as_millis() as usize)
        )
    }

    /// Starts new clients, lets them settle, and measures for `time`.
    pub async fn run(self, library: Library, urls: &[String], time: Duration) -> Outcome {
        let connect = |_| library.connect(urls, PATIENT_TIMEOUT);
        let clients = join_all((0..self.clients).map(connect)).await;
        let (name, grants) = (new_name(), Arc::default());
        let callers = self.clients * self.tasks;
        let work = |(caller, client): (usize, &Client)| {
            self.work(caller, client.clone(), name.clone(), Arc::clone(&grants))
        };
        let mut tasks =
            JoinSet::from_iter(clients.iter().cycle().take(callers).enumerate().map(work));
        sleep(time / 3).await;
        let from = Instant::now();
        sleep(time).await;
        let span = from..Instant::now();
        assert!(tasks.try_join_next().is_none(), "a caller has failed");
        tasks.shutdown().await;
        join_all(clients.iter().map(Client::close)).await;
        self.judge(&grants.lock().expect("no panic"), span)
    }

    async fn work(
        self,
        caller: usize,
        client: Client,
        name: String,
        grants: Arc<Mutex<Vec<Grant>>>,
    ) {
        loop {
            let asked = Instant::now();
            let permit = client.hold(&name, self.permits, FOREVER).await;
            let permit = permit.expect("a permit on healthy nodes");
            let (granted, hold) = (
                Instant::now(),
                self.hold.mul_f64(rand::random_range(0.8..1.2)),
            );
            grants.lock().expect("no panic").push(Grant {
                caller,
                waited: granted - asked,
                held: granted..granted + hold,
            });
            sleep(hold).await;
            drop(permit);
        }
    }

    fn judge(self, grants: &[Grant], span: Range<Instant>) -> Outcome {
        let seconds = (span.end - span.start).as_secs_f64();
        let within_span = |Grant { held, .. }: &Grant| {
            let (start, end) = (held.start.max(span.start), held.end.min(span.end));
            end.saturating_duration_since(start)
        };
        let held: Duration = grants.iter().map(within_span).sum();
        let counted = Vec::from_iter(
            grants
                .iter()
                .filter(|grant| span.contains(&grant.held.start)),
        );
        let is_unserved = |caller: &usize| counted.iter().all(|grant| grant.caller != *caller);
        Outcome {
            grants_a_second: counted.len() as f64 / seconds,
            in_use: held.as_secs_f64() / seconds / self.permits as f64,
            longest_wait: counted
                .iter()
                .map(|grant| grant.waited)
                .max()
                .unwrap_or_default(),
            unserved: (0..self.clients * self.tasks).filter(is_unserved).count(),
        }
    }
}
