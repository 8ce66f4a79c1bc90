//! What one client costs a node. All groups of clients run at the same time, each on three servers of its own.

use std::time::{Duration, Instant};

use harness::bare::Bare;
use harness::library::{Client, FOREVER, Held, Library, TIMEOUT, TTL, new_name};
use harness::measure::NodeWork;
use harness::table::{header, number};
use harness::{SECOND, runtime, sized};
use support::Cluster;
use tokio::task::JoinSet;
use tokio::time::{Interval, interval_at, sleep};

#[derive(Clone, Copy, PartialEq)]
enum Load {
    Idle,
    Holding,
    Waiting { permits: usize },
    OneLockASecond(Taker),
}

#[derive(Clone, Copy, PartialEq)]
enum Taker {
    Quorumlock,
    Bare,
    Rslock,
}

#[derive(Clone, Copy, PartialEq)]
struct Group {
    load: Load,
    version: Library,
    clients: u32,
}

/// A group at work.
struct Running {
    _tasks: JoinSet<()>,
    _permits: Vec<Held>,
    servers: Cluster,
}

pub fn run() {
    let many = sized(30, 3);
    let today = |load, clients| Group {
        load,
        version: Library::Today,
        clients,
    };
    let waiting = |permits| Load::Waiting { permits };
    let rows = [
        ("is idle", today(Load::Idle, many)),
        ("holds a lock", today(Load::Holding, many)),
        (
            "waits for a lock, as in an election",
            today(waiting(1), many),
        ),
        ("waits for one of 10 permits", today(waiting(10), many)),
        ("the same, first in the queue", today(waiting(10), 1)),
        ("waits for one of 100 permits", today(waiting(100), many)),
        ("the same, first in the queue", today(waiting(100), 1)),
        (
            "takes a lock a second",
            today(Load::OneLockASecond(Taker::Quorumlock), many),
        ),
        (
            "the same, bare client",
            today(Load::OneLockASecond(Taker::Bare), many),
        ),
        (
            "the same, rslock",
            today(Load::OneLockASecond(Taker::Rslock), many),
        ),
    ];
    let mut groups = Vec::new();
    for (_, group) in rows {
        for needed in [group, group.baseline()]
            .into_iter()
            .chain(group.released())
        {
            if !groups.contains(&needed) {
                groups.push(needed);
            }
        }
    }
    let work = runtime().block_on(work_in_a_minute(&groups));
    let total = |group| {
        work[groups
            .iter()
            .position(|other| *other == group)
            .expect("a group")]
    };
    let each = |group: Group| {
        total(group)
            .minus(total(group.baseline()))
            .per(group.clients.into())
    };
    let cpu = |group: Group| match group.clients {
        // One client's share is smaller than the noise of an idle server.
        1 => "–".to_owned(),
        _ => format!("{:.1} ms", each(group).cpu_millis.max(0.0)),
    };
    let last = Library::Released;
    header(
        "the client",
        &format!(
            "commands | kB received | new connections | CPU time | commands, {last} | CPU time, {last}"
        ),
    );
    for (title, group) in rows {
        let own = each(group);
        let released = group.released().map_or("– | –".to_owned(), |released| {
            format!("{} | {}", number(each(released).commands), cpu(released))
        });
        println!(
            "| {title} | {} | {} | {:.0} | {} | {released} |",
            number(own.commands),
            number(own.received / 1e3),
            own.connections.max(0.0),
            cpu(group),
        );
    }
}

async fn work_in_a_minute(groups: &[Group]) -> Vec<NodeWork> {
    let mut running = Vec::new();
    for group in groups {
        running.push(group.start().await);
    }
    // Waiters need a minute to reach their longest interval.
    sleep(SECOND * sized(65, 10)).await;
    let read = || running.iter().map(|group| NodeWork::read(&group.servers));
    let (before, seconds) = (Vec::from_iter(read()), sized(60, 10));
    sleep(SECOND * seconds).await;
    let minutes = f64::from(seconds) / 60.0;
    read()
        .zip(before)
        .map(|(after, before)| after.minus(before).per(minutes))
        .collect()
}

impl Group {
    /// The same servers without the clients. If those wait, their holder remains.
    fn baseline(self) -> Self {
        let load = match self.load {
            Load::Waiting { .. } => self.load,
            _ => Load::Idle,
        };
        Group {
            load,
            version: Library::Today,
            clients: 0,
        }
    }

    fn released(self) -> Option<Self> {
        let is_ours = !matches!(self.load, Load::OneLockASecond(Taker::Bare | Taker::Rslock));
        is_ours.then_some(Group {
            version: Library::Released,
            ..self
        })
    }

    async fn start(self) -> Running {
        let (servers, mut tasks, mut held) = (Cluster::start(3), JoinSet::new(), Vec::new());
        let urls = servers.urls();
        if let Load::Waiting { permits } = self.load {
            let holder = Library::Today.connect(&urls, TIMEOUT).await;
            for _ in 0..permits {
                held.push(holder.hold("leader", permits, TTL).await.expect("a permit"));
            }
        }
        for number in 0..self.clients {
            let phase = SECOND * number / self.clients;
            let library = match self.load {
                Load::OneLockASecond(Taker::Bare) => {
                    tasks.spawn(work_bare(Bare::connect(&urls), phase));
                    continue;
                }
                Load::OneLockASecond(Taker::Rslock) => Library::Rslock,
                _ => self.version,
            };
            tasks.spawn(work(
                library.connect(&urls, TIMEOUT).await,
                self.load,
                phase,
            ));
        }
        Running {
            _tasks: tasks,
            _permits: held,
            servers,
        }
    }
}

async fn work(client: Client, load: Load, phase: Duration) {
    let mut seconds = each_second(phase);
    seconds.tick().await;
    let _lock = match load {
        Load::Idle => None,
        Load::Holding => client.hold(&new_name(), 1, FOREVER).await,
        Load::Waiting { permits } => client.hold("leader", permits, FOREVER).await,
        Load::OneLockASecond(_) => loop {
            client.pair(&new_name(), TTL).await;
            seconds.tick().await;
        },
    };
    std::future::pending().await
}

async fn work_bare(mut client: Bare, phase: Duration) {
    let mut seconds = each_second(phase);
    loop {
        seconds.tick().await;
        client.repeat(1, &new_name(), Instant::now());
    }
}

/// The period is a little longer for each client, so that no two stay in step.
fn each_second(phase: Duration) -> Interval {
    interval_at((Instant::now() + phase).into(), SECOND + phase / 100)
}
