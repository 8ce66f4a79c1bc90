//! The random programs of `tests/sim/refusals`, with the same judge, on real servers.

use std::time::Instant;

use futures::future::join_all;
use quorumlock::testing::world::World;
use quorumlock::{Client, Config};
use support::helpers::block_on;
use tokio::time::sleep;

use crate::contract::fixture::Fixture;
use judge::Judge;
use program::{Kind, Millis, Program, duration};

#[path = "../sim/refusals/judge.rs"]
mod judge;
#[path = "../sim/refusals/program.rs"]
mod program;
#[path = "../sim/refusals/settings.rs"]
mod settings;

/// A program mostly sleeps, so this many run at once.
const AT_ONCE: u64 = 4;

/// The pause between two measurements of the round trip.
const PROBE_EVERY: Millis = 50;

fn draw(seed: u64, fixture: &Fixture) -> Program {
    let mut program = Program::draw(&World::new(seed, 1, false));
    // A busy machine needs long timeouts, and a lease with room for them.
    let settings = &mut program.settings.0;
    settings.retain(|(name, _)| !["ttl", "node_timeout", "max_hold"].contains(name));
    settings.push(("node_timeout", "2s"));
    if !matches!(fixture, Fixture::Redis(_)) {
        // Only Redis has these settings, and shared locks.
        settings.retain(|(name, _)| !["plain_keys", "restart_guard"].contains(name));
        let readers = program
            .calls
            .iter_mut()
            .filter(|call| call.kind == Kind::Reader);
        readers.for_each(|call| call.kind = Kind::Writer);
    }
    program
}

/// Takes a lock of its own in each client.
async fn round_trip(clients: &[Client]) {
    let calls = clients.iter().enumerate().map(|(index, client)| {
        client
            .lock(format!("probe/{index}"))
            .unlimited_attempts()
            .acquire()
    });
    for outcome in join_all(calls).await {
        drop(outcome.unwrap());
    }
}

async fn play(seed: u64, fixture: &Fixture) {
    let mut program = draw(seed, fixture);
    let config = Config::new(fixture.urls()).prefix(format!("program{seed}:"));
    let open = |_| Client::with_config(program.settings.apply(config.clone())).unwrap();
    let clients = Vec::from_iter((0..program.clients()).map(open));
    round_trip(&clients).await;
    let start = Instant::now();
    let now = || start.elapsed().as_millis() as Millis;
    let calls = program
        .calls
        .iter()
        .map(|call| call.perform(clients[call.client].clone(), now, sleep));
    let mut probes = Vec::new();
    let probe = async {
        loop {
            let due = now() + PROBE_EVERY;
            sleep(duration(PROBE_EVERY)).await;
            round_trip(&clients).await;
            probes.push((due, now()));
        }
    };
    let records = tokio::select! {
        records = join_all(calls) => records,
        records = probe => records,
    };
    // A probe that is still under way may be the slowest.
    probes.extend(probes.last().map(|&(_, end)| (end + PROBE_EVERY, now())));
    for record in &records {
        // The margins follow the slowest probe around the call, so that a stall of the machine is not taken for a fault.
        let around = probes
            .iter()
            .filter(|&&(start, end)| start <= record.end + 200 && record.call.at - 200 <= end);
        program.round_trip = around.map(|(start, end)| end - start).fold(10, Millis::max);
        println!(
            "seed {seed}, round trips of {} ms: {record}",
            program.round_trip
        );
        let violation = Judge::new(&program, &records, &[]).violation(record);
        assert_eq!(violation, None, "seed {seed}, {:?}", program.settings);
    }
    join_all(clients.iter().map(Client::close)).await;
}

/// Plays the programs in batches, each of which has every fixture once.
fn play_all(fixtures: &[&Fixture]) {
    for batch in 0..support::pick(1, 10) {
        let programs = (batch * AT_ONCE..).zip(fixtures);
        block_on(join_all(
            programs.map(|(seed, fixture)| play(seed, fixture)),
        ));
    }
}

/// Plain keys have no prefix, so programs cannot share their servers.
#[test]
fn random_programs_keep_the_rules_on_redis() {
    let fixtures = Vec::from_iter((0..AT_ONCE as usize).map(|index| Fixture::redis(1 + index)));
    play_all(&Vec::from_iter(&fixtures));
}

#[cfg(feature = "postgres")]
#[test]
fn random_programs_keep_the_rules_on_postgres() {
    play_all(&[&Fixture::postgres(); AT_ONCE as usize]);
}
