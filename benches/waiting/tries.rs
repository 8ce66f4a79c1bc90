//! Eight clients try a free lock once, at the same moment.

use std::sync::Barrier;

use futures::executor::block_on;
use harness::sized;
use harness::table::count;
use quorumlock::{Client, Lock};
use support::Cluster;

use crate::client;

const CLIENTS: usize = 8;

pub fn run() {
    println!("\n| scenario | result |\n|---|---|");
    let (servers, races) = (Cluster::start(5), sized(2_500, 20));
    let clients = [(); CLIENTS].map(|()| client(&servers.urls()));
    race("a lock", &clients, races, |client, race| {
        client.lock(format!("try:{race}"))
    });
    race("a set of 3", &clients, races / 5, |client, race| {
        client.lock_all((0..3).map(|part| format!("try:{race}:{part}")))
    });
}

fn race(what: &str, clients: &[Client], races: usize, lock: fn(&Client, usize) -> Lock) {
    let barrier = &Barrier::new(clients.len());
    let contend = |client: &Client| -> Vec<bool> {
        drop(block_on(client.lock("warm").wait_forever().acquire()));
        let try_once = |race| {
            let lock = lock(client, race);
            barrier.wait();
            let guard = block_on(lock.try_acquire());
            // The winner keeps the lock until every client's `try_acquire` has returned.
            barrier.wait();
            guard.is_ok()
        };
        (0..races).map(try_once).collect()
    };
    let wins: Vec<Vec<bool>> = std::thread::scope(|scope| {
        let threads = clients.iter().map(|it| scope.spawn(move || contend(it)));
        let threads: Vec<_> = threads.collect();
        let wins = threads.into_iter().map(|it| it.join().expect("no panic"));
        wins.collect()
    });
    let winners = (0..races).map(|race| wins.iter().filter(|wins| wins[race]).count());
    assert!(winners.clone().all(|count| count <= 1), "two holders");
    println!(
        "| {CLIENTS} clients try {what} at the same moment, {} times | {} times no winner, never two |",
        count(races),
        winners.filter(|&count| count == 0).count(),
    );
}
