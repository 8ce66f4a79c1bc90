//! A short outage loses no lock and blocks none, also behind a proxy.

use std::time::Duration;

use quorumlock::testing::world::{Dial, ProcessId, Reset, World};
use quorumlock::{Client, FaultKind, RestartGuard};

use crate::common::{
    JOB, acquire, acquiring, assert_clean, connected, finish, ms, process, run, served, world,
};

const TTL: Duration = ms(10_000);
/// Calls succeed this long after an outage.
const RECOVERY: Duration = ms(3_000);
/// What a handshake costs the server, without and with TLS.
const PLAIN: Duration = Duration::ZERO;
const TLS: Duration = ms(1);

fn one_node(handshake: Duration, ttl: Duration) -> (World, (ProcessId, Client)) {
    let world = world(1);
    world.server(0).slow_handshakes(handshake);
    let client = process(&world, ttl);
    run(&world, ms(2_000));
    (world, client)
}

/// The outage begins at every phase of the extension period, and closes the connection or only silences it.
#[support::tier(standard, "is too slow for the quick tier")]
#[test]
fn holder_survives_a_silent_proxy() {
    for (handshake, ttl) in [(PLAIN, TTL), (TLS, TTL), (TLS, ms(1_000)), (TLS, 6 * TTL)] {
        for phase in 1..34 {
            let (world, holder) = one_node(handshake, ttl);
            let guard = acquire(&world, &holder);
            run(&world, ttl * phase / 100);
            world.server(0).dial(Dial::Unanswered);
            if phase % 2 == 0 {
                world.link(holder.0, 0).reset(Reset::Before);
            } else {
                world.link(holder.0, 0).silence();
            }
            run(&world, ttl * 6 / 10);
            world.server(0).dial(Dial::Works);
            run(&world, ttl);
            assert!(guard.is_held(), "{handshake:?}, {ttl:?}, phase {phase}");
        }
    }
}

/// The command ends its job once no more than the grace is left. These are its default graces, with the margin for KILL.
#[support::tier(standard, "is too slow for the quick tier")]
#[test]
fn outage_of_half_a_ttl_leaves_the_grace() {
    for (handshake, ttl, grace) in [
        (PLAIN, TTL, ms(3_093)),
        (TLS, TTL, ms(3_093)),
        (TLS, ms(1_000), ms(313)),
        (TLS, 3 * TTL, ms(9_699)),
    ] {
        for phase in 1..34 {
            let (world, (id, client)) = one_node(handshake, ttl);
            let lock = client.lock(JOB).with_grace(grace);
            let guard = finish(&world, &world.spawn(id, lock.acquire()), ttl).unwrap();
            run(&world, ttl * phase / 100);
            world.server(0).dial(Dial::Unanswered);
            match phase % 3 {
                0 => world.link(id, 0).reset(Reset::Before),
                1 => world.link(id, 0).silence(),
                _ => world.server(0).hang(),
            }
            run(&world, ttl / 2);
            world.server(0).heal();
            world.server(0).dial(Dial::Works);
            for _ in 0..50 {
                let step = ttl / 100;
                assert!(
                    guard.remaining() > grace + step,
                    "{handshake:?}, {ttl:?}, phase {phase}"
                );
                run(&world, step);
            }
        }
    }
}

/// A round trip takes longer than the interval of extensions.
#[test]
fn distant_holder_keeps_its_grace() {
    let world = world(3);
    (0..3).for_each(|node| world.server(node).latency(ms(75), ms(75)));
    let config = world.cluster().config().ttl(ms(1_000));
    let (id, client) = connected(&world, config.node_timeout(ms(400)));
    let lock = client.lock(JOB).with_grace(ms(300));
    let guard = finish(&world, &world.spawn(id, lock.acquire()), TTL).unwrap();
    for _ in 0..500 {
        run(&world, ms(10));
        assert!(guard.remaining() > ms(300));
    }
}

#[test]
fn expiring_manual_lease_leaves_the_last_attempt() {
    let (world, holder) = one_node(TLS, TTL);
    let manual = holder.1.lock("manual").auto_extend(false).acquire();
    let _manual = finish(&world, &world.spawn(holder.0, manual), TTL).unwrap();
    run(&world, ms(2_500));
    let guard = acquire(&world, &holder);
    run(&world, ms(3_200));
    world.server(0).dial(Dial::Unanswered);
    world.link(holder.0, 0).silence();
    run(&world, ms(5_500));
    world.server(0).dial(Dial::Works);
    run(&world, TTL);
    assert!(guard.is_held());
}

#[test]
fn many_leases_share_their_last_attempt() {
    let dials = [1, 30].map(|leases| {
        let (world, (id, client)) = one_node(TLS, TTL);
        let hold = |number| {
            run(&world, ms(100));
            let task = world.spawn(id, client.lock(format!("{number}")).into_future());
            finish(&world, &task, TTL).unwrap()
        };
        let _guards: Vec<_> = (0..leases).map(hold).collect();
        let before = world.server(0).dials();
        world.server(0).hang();
        run(&world, TTL + ms(2_000));
        world.server(0).dials() - before
    });
    assert!(dials[1] <= dials[0] + 1, "{dials:?}");
}

/// The node answers for most of the outage, and has stalled only just before the last attempt is due.
#[test]
fn slow_server_gets_no_last_attempt() {
    let world = world(3);
    world.server(0).slow_handshakes(TLS);
    let holder = process(&world, TTL);
    let guard = acquire(&world, &holder);
    (1..3).for_each(|node| world.server(node).hang());
    run(&world, ms(7_000));
    world.server(0).hang();
    run(&world, ms(2_300));
    let before = world.server(0).dials();
    run(&world, ms(500));
    assert!(guard.is_held());
    assert_eq!(world.server(0).dials(), before);
}

/// This proxy never hangs up, so with TLS only a short outage can be told from a server that queues its handshakes.
#[test]
fn calls_recover_behind_a_silent_proxy() {
    for (handshake, longest) in [(PLAIN, 30), (TLS, 7)] {
        for seconds in 1..=longest {
            let (world, caller) = one_node(handshake, TTL);
            world.server(0).dial(Dial::Unanswered);
            world.link(caller.0, 0).reset(Reset::Before);
            run(&world, ms(1_000) * seconds);
            world.server(0).dial(Dial::Works);
            run(&world, RECOVERY);
            let result = acquiring(&world, &caller, Duration::ZERO);
            assert!(result.is_ok(), "{handshake:?}, {seconds} s: {result:?}");
        }
    }
}

#[support::tier(standard, "is too slow for the quick tier")]
#[test]
fn calls_recover_after_rejections() {
    for fault in [
        FaultKind::ServerError,
        FaultKind::Loading,
        FaultKind::ConnectionLost,
    ] {
        for seconds in 30..40 {
            let (world, caller) = one_node(TLS, TTL);
            world.server(0).fail_with(fault);
            world.link(caller.0, 0).reset(Reset::Before);
            run(&world, ms(1_000) * seconds);
            world.server(0).heal();
            run(&world, RECOVERY);
            let result = acquiring(&world, &caller, Duration::ZERO);
            assert!(result.is_ok(), "{fault}, {seconds} s: {result:?}");
        }
    }
}

/// The grant arrives on a closed connection, after its rollback has found nothing on the next one.
#[test]
fn late_grant_is_released() {
    for (outage, delay) in [
        (ms(0), ms(2_700)),
        (ms(4_000), ms(6_000)),
        (3 * TTL, 2 * TTL),
    ] {
        let (world, caller) = one_node(PLAIN, TTL);
        let link = world.link(caller.0, 0);
        link.hold();
        acquiring(&world, &caller, Duration::ZERO).unwrap_err();
        run(&world, outage);
        link.retransmit_late(delay);
        link.mend();
        run(&world, delay);
        assert_eq!(world.cluster().copies(JOB), 1, "{outage:?}");
        run(&world, ms(1_100));
        assert_clean(&world, &format!("after an outage of {outage:?}"));

        run(&world, 6 * TTL);
        let before = served(&world);
        run(&world, TTL);
        assert_eq!(served(&world), before, "the releases go on");
    }
}

/// The repeats come while a server recovers, from all clients that had a call in flight.
#[test]
fn release_is_repeated_once_a_second() {
    let (world, caller) = one_node(PLAIN, TTL);
    let link = world.link(caller.0, 0);
    link.hold();
    acquiring(&world, &caller, Duration::ZERO).unwrap_err();
    link.retransmit_late(6 * TTL);
    link.mend();
    // The client reconnects for a probe or after a second of silence, as the probe's jitter decides. The count begins
    // after that handshake and the first release.
    let at_the_cut = served(&world);
    for _ in 0..100 {
        if served(&world) == at_the_cut {
            run(&world, ms(10));
        }
    }
    run(&world, ms(300));
    let before = served(&world);
    run(&world, 2 * TTL);
    let repeats = served(&world) - before;
    assert!((9..=11).contains(&repeats), "{repeats}");
}

/// A holder on a single server without a restart guard, whose replica has just left.
fn holder_after_promotion() -> (World, quorumlock::Guard) {
    let world = world(1);
    world.server(0).replicated(true);
    let config = world.cluster().config().restart_guard(RestartGuard::Off);
    let guard = acquire(&world, &connected(&world, config));
    world.server(0).replicated(false);
    (world, guard)
}

#[test]
fn holder_follows_a_late_address() {
    for seconds in (5..60).step_by(5) {
        let (world, guard) = holder_after_promotion();
        run(&world, ms(1_000) * seconds);
        world.server(0).move_name();
        run(&world, ms(3_500));
        let is_restored = world.server(0).owner_of(JOB).is_some();
        assert!(is_restored || !guard.is_held(), "after {seconds} s");
    }
}

#[test]
fn probes_slow_down_when_the_replica_is_back() {
    let (world, _guard) = holder_after_promotion();
    run(&world, TTL);
    world.server(0).replicated(true);
    run(&world, TTL);
    let before = world.server(0).dials();
    run(&world, 3 * TTL);
    assert!(world.server(0).dials() - before <= 3);
}
