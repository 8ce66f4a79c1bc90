//! What one client costs a node. All lines are measured at the same time, each on three servers of its own.

use std::time::Duration;

use support::bench::{Servers, bare_pair, setting};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

use crate::library::{Client, Library, TIMEOUT, TTL, new_name};

const CLIENTS: u32 = 30;
const SECOND: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq)]
enum Load {
    Idle,
    OneLockASecond,
    Holding,
    Waiting { permits: usize },
}

pub async fn compare() {
    let span = SECOND * setting("QUORUMLOCK_BENCH_SECONDS", 60, 60);
    let (mut lines, mut clients, mut locks) = (Vec::new(), JoinSet::new(), Vec::new());
    let [lock, semaphore] = [1, 10].map(|permits| Load::Waiting { permits });
    for load in [
        lock,
        semaphore,
        Load::Idle,
        Load::Holding,
        Load::OneLockASecond,
    ] {
        for library in Library::ALL {
            if library == Library::Rslock && load != Load::OneLockASecond {
                continue;
            }
            let servers = Servers::start(3);
            if let Load::Waiting { permits } = load {
                let holder = library.connect(&servers.urls(), TIMEOUT).await;
                for _ in 0..permits {
                    locks.push(holder.clone().hold("leader".into(), permits).await);
                }
            }
            for number in 0..CLIENTS {
                let client = library.connect(&servers.urls(), TIMEOUT).await;
                clients.spawn(work(client, load, SECOND * number / CLIENTS));
            }
            lines.push((format!("{load:?} | {library:?}"), servers));
        }
    }
    let servers = Servers::start(3);
    for number in 0..CLIENTS {
        let bare = bare_pair("bare", &servers.urls(), true);
        clients.spawn(async move {
            each_second(SECOND * number / CLIENTS, || bare.once(new_name())).await
        });
    }
    lines.push(("OneLockASecond | bare client".to_owned(), servers));
    lines.push(("no clients |".to_owned(), Servers::start(3)));
    // Waiters need a minute to reach their longest interval.
    sleep(span + TTL).await;
    let read = || Vec::from_iter(lines.iter().map(|(_, servers)| counters(servers)));
    let before = read();
    sleep(span).await;
    let after = read();

    let title = format!(
        "One node's work in a minute for each of {CLIENTS} clients, beyond that of a node without clients. Waiters share the cost of their holder."
    );
    crate::table(
        &title,
        "load | library | commands | bytes received | connections | CPU ms | the whole node's CPU ms",
    );
    let rate = |line: usize, field: usize| {
        (after[line][field] - before[line][field]) * 60.0 / span.as_secs_f64()
    };
    for (line, (name, _)) in lines.iter().enumerate() {
        let [commands, bytes, connections, cpu] = [0, 1, 2, 3]
            .map(|field| (rate(line, field) - rate(lines.len() - 1, field)) / f64::from(CLIENTS));
        println!(
            "| {name} | {commands:.0} | {bytes:.0} | {connections:.1} | {cpu:.2} | {:.0} |",
            rate(line, 3)
        );
    }
    clients.shutdown().await;
}

async fn work(client: Client, load: Load, phase: Duration) {
    if load != Load::OneLockASecond {
        sleep(phase).await;
    }
    let _lock = match load {
        Load::Idle => None,
        Load::Holding => client.clone().hold(new_name(), 1).await,
        Load::Waiting { permits } => client.clone().hold("leader".into(), permits).await,
        Load::OneLockASecond => return each_second(phase, || client.pair(TTL)).await,
    };
    std::future::pending().await
}

/// The period is a little longer for each client, so that no two stay in step.
async fn each_second<F: Future>(phase: Duration, call: impl Fn() -> F) {
    let mut next = Instant::now() + phase;
    loop {
        sleep_until(next).await;
        call().await;
        next += SECOND + phase / 100;
    }
}

/// The nodes' mean of commands (with those inside scripts), bytes received, connections and milliseconds of CPU time.
fn counters(servers: &Servers) -> [f64; 4] {
    let infos = Vec::from_iter(servers.iter().map(|server| server.probe().info("default")));
    let mean = |field: &str| {
        let values = infos
            .iter()
            .map(|info| info[field].parse::<f64>().expect("a number"));
        values.sum::<f64>() / infos.len() as f64
    };
    [
        mean("total_commands_processed"),
        mean("total_net_input_bytes"),
        mean("total_connections_received"),
        1e3 * (mean("used_cpu_sys") + mean("used_cpu_user")),
    ]
}
