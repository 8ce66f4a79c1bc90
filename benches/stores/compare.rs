//! The measurements that all stores have in common.

use std::time::{Duration, Instant};

use futures::executor::block_on;
use futures::future::join_all;
use harness::library::{Library, PATIENT_TIMEOUT, TIMEOUT, new_name};
use harness::rounds::{interleave, median};
use harness::table::number;
use harness::turns::{Ending, Waiter, contend, warm_up};
use harness::{SECOND, sized};
use support::Proxy;

/// The larger number of tasks or clients.
pub fn many() -> usize {
    sized(64, 4)
}

/// Which locks the tasks take.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Names {
    /// The tasks share a client, and each takes one free lock again and again.
    Own,
    /// Each task has a client of its own, and all want one lock.
    Shared,
}

/// Measures the locks a second, given the number of tasks and the duration.
pub type Rate<'a> = Box<dyn Fn(usize, Duration) -> f64 + 'a>;

/// A row of the table.
pub struct Contender<'a> {
    pub name: &'static str,
    pub free: Option<Rate<'a>>,
    pub handovers: Option<Rate<'a>>,
}

/// A prefix for names that no other measurement uses. It has no slash, which would be a level of kazoo's paths.
pub fn new_prefix() -> String {
    new_name().replace('/', "-")
}

/// Lets each task repeat `operation`, which gets the task's number, for `time`. Returns the successes a second.
pub async fn repeat(tasks: usize, time: Duration, operation: impl AsyncFn(usize) -> bool) -> f64 {
    let start = Instant::now();
    let task = async |task| {
        let mut successes = 0;
        while start.elapsed() < time {
            successes += u32::from(operation(task).await);
        }
        successes
    };
    let successes: u32 = join_all((0..tasks).map(task)).await.iter().sum();
    f64::from(successes) / start.elapsed().as_secs_f64()
}

fn free(library: Library, urls: &[String], node_timeout: Duration) -> Rate<'static> {
    let client = block_on(library.connect(urls, node_timeout));
    Box::new(move |tasks, time| {
        let prefix = new_prefix();
        block_on(repeat(tasks, time, async |task| {
            client
                .pair(&format!("{prefix}:{task}"), 60 * SECOND)
                .await
                .is_some()
        }))
    })
}

/// The clients are new, because on PostgreSQL an idle client that has waited before gets a signal for each handover.
fn waiters(urls: &[String], count: usize, ending: Ending) -> Vec<Waiter> {
    let name = new_prefix();
    let mut clients = Vec::from_iter((0..count).map(|_| Waiter::connect(urls, &name, ending)));
    warm_up(&mut clients);
    clients
}

/// Prints the rows of quorumlock and of `others`, on the store at `urls`.
pub fn beside<'a>(store: &str, urls: &'a [String], others: Vec<Contender<'a>>) {
    let handovers =
        |count, time| contend(&mut waiters(urls, count, Ending::Release), time).per_second;
    let mut all = Vec::from(
        [Library::Today, Library::Released].map(|library| Contender {
            name: library.name(),
            free: Some(free(library, urls, PATIENT_TIMEOUT)),
            handovers: None,
        }),
    );
    all[0].handovers = Some(Box::new(handovers));
    all.extend(others);
    // A JVM needs this to compile its code.
    free(Library::Today, urls, PATIENT_TIMEOUT)(many(), sized(2 * SECOND, SECOND / 10));
    let columns = [
        (Names::Own, 1, SECOND / 4),
        (Names::Own, many(), SECOND / 2),
        (Names::Shared, 2, SECOND / 2),
        (Names::Shared, many(), SECOND),
    ];
    let columns = columns.map(|(names, tasks, time)| {
        interleave(sized(3, 1), &all, |contender, _| {
            let rate = match names {
                Names::Own => &contender.free,
                Names::Shared => &contender.handovers,
            };
            rate.as_ref()
                .map_or(f64::NAN, |rate| rate(tasks, sized(time, SECOND / 10)))
        })
    });
    for (index, contender) in all.iter().enumerate() {
        let cells = columns
            .each_ref()
            .map(|column| number(median(column[index].clone())));
        let store = if index == 0 { store } else { "" };
        println!("| {store} | {} | {} |", contender.name, cells.join(" | "));
    }
}

/// Returns the row of the second table: the rate through proxies in front of `ports`, and the fairness of the queue.
pub fn alone(store: &str, ports: &[u16], url: impl Fn(u16) -> String) -> String {
    let proxies = Proxy::in_front_of_all(ports.iter().copied());
    proxies.iter().for_each(|proxy| proxy.delay(SECOND / 100));
    let distant = Vec::from_iter(proxies.iter().map(|proxy| url(proxy.port())));
    let time = sized(SECOND, SECOND / 10);
    let rate = free(Library::Today, &distant, TIMEOUT)(sized(500, 10), 2 * time);
    let urls = Vec::from_iter(ports.iter().copied().map(url));
    let [released, dropped] = [Ending::Release, Ending::Drop]
        .map(|ending| contend(&mut waiters(&urls, 8, ending), time).longest_wait);
    format!(
        "| {store} | {} | {released:.1} | {dropped:.1} |",
        number(rate)
    )
}

pub fn ports(hosts: &[String]) -> Vec<u16> {
    let port = |host: &String| host.rsplit_once(':')?.1.parse().ok();
    hosts
        .iter()
        .map(|host| port(host).expect("HOST:PORT"))
        .collect()
}
