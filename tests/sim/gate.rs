//! `check_restart` beside running clients: a yes is true, and it comes once the faults have ended.

use std::cell::Cell;
use std::rc::Rc;

use quorumlock::RestartGuard::{Auto, TrustAof};
use quorumlock::testing::world::{ProcessId, Reset, Task, World};
use quorumlock::{Config, Report, Severity};

use crate::common::{JOB, acquire, connected, finish, heal, ms, run, settings, world};
use crate::seeds::{self, Tally};

/// A process that takes a short lock of its own twice a second.
struct Service {
    process: ProcessId,
    failures: Rc<Cell<u32>>,
    _task: Task<()>,
}

impl Service {
    fn start(world: &World, config: &Config) -> Self {
        let (process, client) = connected(world, config.clone());
        let failures = Rc::new(Cell::new(0));
        let (counter, clock) = (Rc::clone(&failures), world.clone());
        let _task = world.spawn(process, async move {
            for call in 0_u64.. {
                let outcome = client
                    .lock(format!("{process}/{call}"))
                    .try_acquire()
                    .await
                    .map(drop);
                counter.set(counter.get() + u32::from(outcome.is_err()));
                clock.sleep(ms(500)).await;
            }
        });
        Service {
            process,
            failures,
            _task,
        }
    }
}

fn ask(world: &World, config: &Config, seconds: u64) -> Report {
    let (process, client) = world.client(config.clone()).unwrap();
    let task = world.spawn(process, async move {
        client.check_restart(ms(1_000 * seconds)).await
    });
    finish(world, &task, ms(1_000 * (seconds + 30))).unwrap()
}

#[track_caller]
fn assert_answer(report: &Report, answer: bool, words: &str) {
    assert_eq!(report.may_restart, Some(answer), "{report}");
    let mut findings = report.findings.iter();
    assert!(
        words.is_empty() || findings.any(|found| found.measured.contains(words)),
        "{report}"
    );
}

#[test]
fn busy_client_without_a_node_is_named() {
    let world = world(3);
    let config = world.cluster().config().client_name("billing");
    let service = Service::start(&world, &config);
    world.link(service.process, 1).swallow();
    let report = ask(&world, &config, 20);
    let words = format!(
        "billing (host, process 1) does not count {}, which is down: timed out",
        report.nodes[1].name
    );
    assert_answer(&report, false, &words);

    let (process, operator) = world.client(config.clone()).unwrap();
    let plain = finish(
        &world,
        &world.spawn(process, async move { operator.check().await }),
        ms(9_000),
    );
    assert!(
        !plain.good && plain.findings[0].measured.contains(&words),
        "{plain}"
    );

    // A client that has stopped no longer counts.
    world.freeze(service.process, ms(600_000));
    assert_answer(&ask(&world, &config, 16), true, "");
}

#[test]
fn node_that_is_slow_for_one_client_shuts_the_gate() {
    let world = world(3);
    let config = world.cluster().config();
    let service = Service::start(&world, &config);
    world.link(service.process, 0).latency(ms(300), ms(300));
    run(&world, ms(2_000));
    assert_answer(&ask(&world, &config, 20), false, "repeatedly");
}

#[test]
fn node_that_is_slow_for_a_rare_caller_shuts_the_gate() {
    let world = world(3);
    let config = world.cluster().config();
    let caller = connected(&world, config.clone());
    world.link(caller.0, 0).latency(ms(300), ms(300));
    for _ in 0..3 {
        run(&world, ms(30_000));
        drop(acquire(&world, &caller));
    }
    assert_answer(&ask(&world, &config, 10), false, "repeatedly");
    heal(&world);
    drop(acquire(&world, &caller));
    assert_answer(&ask(&world, &config, 20), true, "");
}

/// The withdrawals of the clients that recover displace the report of the one that does not.
#[test]
fn recovering_fleet_hides_no_client() {
    let world = World::new(1, 3, false);
    let config = world.cluster().config();
    let fleet: Vec<_> = (0..30).map(|_| Service::start(&world, &config)).collect();
    fleet
        .iter()
        .for_each(|service| world.link(service.process, 0).hold());
    let (process, operator) = world.client(config.clone()).unwrap();
    let gate = world.spawn(
        process,
        async move { operator.check_restart(ms(25_000)).await },
    );
    run(&world, ms(10_000));
    fleet[1..]
        .iter()
        .for_each(|service| world.link(service.process, 0).mend());
    assert_answer(
        &finish(&world, &gate, ms(30_000)).unwrap(),
        false,
        "does not count",
    );
    heal(&world);
    assert_answer(&ask(&world, &config, 20), true, "");
}

#[test]
fn long_lease_is_noted_and_does_not_block() {
    let world = world(3);
    let config = world.cluster().config();
    let (process, client) = connected(&world, config.clone());
    world.link(process, 0).swallow();
    let cooldown = world.spawn(process, async move {
        let guard = client
            .lock(JOB)
            .ttl(ms(3_600_000))
            .long_leases(true)
            .await
            .unwrap();
        guard.detach().await.unwrap()
    });
    drop(finish(&world, &cooldown, ms(5_000)));
    let report = ask(&world, &config, 20);
    assert_answer(
        &report,
        true,
        "\"job\" needs every node that has its key, for another 60 min",
    );
    assert_eq!(report.findings[0].severity, Severity::Note, "{report}");
}

fn inject_fault(world: &World, process: ProcessId) {
    let node = world.chance(world.nodes() as u64) as usize;
    let (server, link) = (world.server(node), world.link(process, node));
    match world.chance(9) {
        0 => server.restart_with_data(),
        1 => server.restart_empty(),
        2 => server.kill(),
        3 => server.hang(),
        4 => link.swallow(),
        5 => link.hold(),
        6 => link.silence(),
        7 => link.latency(ms(300), ms(400)),
        _ => link.reset(Reset::After),
    }
    run(world, world.span(ms(0), ms(8_000)));
    if world.chance(4) > 0 {
        server.heal();
    }
}

/// Asks the gate while some of the faults last, and after a no again without them. Then stops a random node.
fn restart_after_faults(world: &World, has_reports: bool) -> Result<Tally, String> {
    (0..world.nodes()).for_each(|node| {
        world.server(node).append_only(true);
        world.server(node).latency(ms(20), ms(40));
    });
    let config =
        settings(world, ms(10_000)).restart_guard([Auto, TrustAof][world.chance(2) as usize]);
    let config = config.client_name(if has_reports { "auto" } else { "off" });
    let services = [(); 2].map(|()| Service::start(world, &config));
    let leader = connected(world, config.clone());
    let held = acquire(world, &leader);
    let faults = 1 + world.chance(3);
    for _ in 0..faults {
        let processes = [services[0].process, services[1].process, leader.0];
        inject_fault(world, processes[world.chance(3) as usize]);
    }
    if ask(world, &config, 20).may_restart != Some(true) {
        heal(world);
        let report = ask(world, &config, 60);
        if report.may_restart != Some(true) {
            return Err(format!("no yes after the faults: {report}"));
        }
    }
    let outcome = || {
        (
            held.is_held(),
            services.each_ref().map(|service| service.failures.get()),
        )
    };
    let before = outcome();
    world
        .server(world.chance(world.nodes() as u64) as usize)
        .kill();
    run(world, ms(12_000));
    if outcome() != before {
        return Err(format!(
            "after a yes, the hold and the failed calls went from {before:?} to {:?}",
            outcome()
        ));
    }
    Ok(Tally {
        faults,
        ..Tally::default()
    })
}

fn three_or_five(seed: u64, logged: bool) -> World {
    World::new(seed, if seed % 4 == 3 { 5 } else { 3 }, logged)
}

#[support::tier(standard, "each check takes hundreds of round trips")]
#[test]
fn yes_is_true_under_random_faults() {
    let run = |world: &World| restart_after_faults(world, true);
    seeds::all_pass(
        "gate::yes_is_true",
        seeds::count(8, 1_000),
        three_or_five,
        run,
    );
}

/// The control for the test above: the nodes and the leases alone do not show every client that lacks a node.
#[support::tier(standard, "each check takes hundreds of round trips")]
#[test]
fn yes_can_be_false_without_reports() {
    let (found, _) = seeds::search(0, 100, three_or_five, |world: &World| {
        restart_after_faults(world, false)
    });
    let (_, error) = found.expect("a failing seed");
    assert!(error.starts_with("after a yes"), "{error}");
}

#[test]
fn short_lived_client_reports_a_refused_login() {
    let world = world(3);
    let config = world.cluster().config().client_name("nightly");
    world.server(0).fail_with(quorumlock::FaultKind::Auth);
    let (job, _client) = connected(&world, config.clone());
    world.freeze(job, ms(600_000));
    world.server(0).heal();
    assert_answer(&ask(&world, &config, 8), false, "nightly");
}

/// The node is away for two seconds in every four, as an overloaded one may be.
#[test]
fn flapping_node_is_spared_the_reports() {
    let [without, with] = ["off", "auto"].map(|name| {
        let world = world(3);
        let _service = Service::start(&world, &world.cluster().config().client_name(name));
        for _ in 0..15 {
            world.server(0).hang();
            run(&world, ms(2_000));
            world.server(0).resume();
            run(&world, ms(2_000));
        }
        world.server(0).served()
    });
    assert!(with <= without + 3, "{with} against {without}");
}
