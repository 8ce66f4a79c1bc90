//! A future or guard that is dropped at any step of the simulation leaves no key behind. By default the tests sample
//! the steps, and in the full tier they try every step.

use std::future::pending;
use std::time::Duration;

use quorumlock::Client;
use quorumlock::testing::world::{ProcessId, Reset, Step, Task, World};

use crate::common::{JOB, acquire, assert_clean, heal, ms, process, run, served, world};

/// The TTL is so long that a leaked key cannot expire before the test looks for it.
const TTL: Duration = ms(6_000);

/// The fault that is active while the future runs.
#[derive(Clone, Copy, Debug)]
enum Trouble {
    None,
    Slow,
    OneHangs,
    OneRefuses,
    OneCut,
    OneSwallows,
    /// The rival holds the lock at first, so that there are several rounds.
    Contended,
    /// Connections are reset repeatedly, after their commands have been executed.
    Resets,
}

const TROUBLES: [Trouble; 8] = [
    Trouble::None,
    Trouble::Slow,
    Trouble::OneHangs,
    Trouble::OneRefuses,
    Trouble::OneCut,
    Trouble::OneSwallows,
    Trouble::Contended,
    Trouble::Resets,
];

/// Spawns the task under test, which acquires the lock.
type Body = fn(&World, ProcessId, &Client) -> Task<()>;

fn waiting(world: &World, process: ProcessId, client: &Client) -> Task<()> {
    let lock = client.lock(JOB);
    world.spawn(process, async move {
        let guard = lock.acquire().await;
        drop(guard);
    })
}

fn holding(world: &World, process: ProcessId, client: &Client) -> Task<()> {
    let lock = client.lock(JOB);
    world.spawn(process, async move {
        let _guard = lock.acquire().await.unwrap();
        pending().await
    })
}

fn releasing(world: &World, process: ProcessId, client: &Client) -> Task<()> {
    let lock = client.lock(JOB);
    world.spawn(process, async move {
        let guard = lock.acquire().await.unwrap();
        let _ = guard.release().await;
    })
}

fn extending(world: &World, process: ProcessId, client: &Client) -> Task<()> {
    let lock = client.lock(JOB);
    world.spawn(process, async move {
        let guard = lock.acquire().await.unwrap();
        let _ = guard.extend().await;
    })
}

fn begin(trouble: Trouble, world: &World, me: ProcessId) {
    match trouble {
        Trouble::None | Trouble::Contended => {}
        Trouble::Slow => world.server(0).latency(ms(400), ms(400)),
        Trouble::OneHangs => world.server(0).hang(),
        Trouble::OneRefuses => world.server(0).kill(),
        Trouble::OneCut => world.link(me, 0).hold(),
        Trouble::OneSwallows => world.link(me, 0).swallow(),
        Trouble::Resets => {
            let again = world.clone();
            drop(world.spawn_outside(async move {
                for node in (0..5).cycle() {
                    again.sleep(ms(7)).await;
                    again.link(me, node).reset(Reset::After);
                }
            }));
        }
    }
}

/// The interval of simulated time in which steps are counted.
type Span = std::ops::Range<Duration>;

/// Runs `body` with the fault, drops its future `steps` steps after the start of `span`, and checks that no key is left
/// and no more requests are sent. Returns `false` if the future or the span had ended before that step.
fn drop_after(steps: usize, trouble: Trouble, body: Body, span: &Span) -> bool {
    let world = world(5);
    let me = process(&world, TTL);
    let rival = process(&world, TTL);
    if let Trouble::Contended = trouble {
        let guard = acquire(&world, &rival);
        let later = world.clone();
        drop(world.spawn(rival.0, async move {
            later.sleep(ms(60)).await;
            drop(guard);
        }));
    }
    // The fault begins at the start of `span`. Until then the body runs undisturbed.
    let task = match span.start.is_zero() {
        true => {
            begin(trouble, &world, me.0);
            body(&world, me.0, &me.1)
        }
        false => {
            let task = body(&world, me.0, &me.1);
            run(&world, span.start);
            begin(trouble, &world, me.0);
            task
        }
    };
    let mut went_on = true;
    for _ in 0..steps {
        went_on = !task.has_ended() && world.step(span.end).unwrap() != Step::Idle;
        if !went_on {
            break;
        }
    }
    world.note(|| format!("dropped after {steps} steps"));
    task.cancel();
    run(&world, ms(100));
    world.end_outside();
    heal(&world);
    match trouble {
        Trouble::OneRefuses => world.server(0).restart_with_data(),
        Trouble::Slow => world.server(0).latency(ms(2), ms(2)),
        _ => {}
    }
    // Wait for longer than the connect timeout, but not so long that a leaked key expires.
    run(&world, ms(3_500));
    let when = format!("{trouble:?}, dropped after {steps} steps");
    assert_clean(&world, &when);

    let lock = rival.1.lock(JOB);
    let once = world.spawn(rival.0, async move { lock.try_acquire().await });
    let guard = world.run_until(&once, ms(1_000)).unwrap();
    assert!(guard.is_ok(), "{when}: {guard:?}\n{}", world.log());
    drop(guard);
    // The release of a grant that a closed connection left unanswered is repeated for 10 s, in case it arrives (P2).
    let repeats = if matches!(trouble, Trouble::None) {
        0
    } else {
        10_000
    };
    run(&world, ms(100 + repeats));
    let before = served(&world);
    run(&world, TTL * 2);
    assert_eq!(
        served(&world),
        before,
        "{when}: requests are still being sent"
    );
    world.end();
    went_on
}

/// For each fault, drops `body` at every `stride`-th step of `span`, or at every step in the full tier. Asserts
/// that the future ran for more than `least` steps.
fn drop_at_every_step(body: Body, span: Span, least: usize, stride: usize) {
    for trouble in TROUBLES {
        if matches!(trouble, Trouble::Contended) && !span.start.is_zero() {
            // Skip this case: the rival releases the lock before the span starts, so there is no contention.
            continue;
        }
        let mut steps = 0;
        while drop_after(steps, trouble, body, &span) {
            steps += support::pick(stride, 1);
        }
        assert!(steps > least, "{trouble:?}: only {steps} steps were tried");
    }
}

#[support::tier(standard, "is too slow for the quick tier")]
#[test]
fn acquire_dropped_at_any_step_leaves_no_key() {
    drop_at_every_step(waiting, ms(0)..ms(300), 15, 2);
}

#[support::tier(standard, "is too slow for the quick tier")]
#[test]
fn guard_dropped_at_any_step_leaves_no_key() {
    // Try the steps around the extension, which is sent after a third of the TTL. The other tests cover the steps of
    // the acquire.
    drop_at_every_step(holding, ms(1_940)..ms(2_300), 10, 5);
}

#[support::tier(standard, "is too slow for the quick tier")]
#[test]
fn release_dropped_at_any_step_still_releases() {
    drop_at_every_step(releasing, ms(0)..ms(300), 25, 5);
}

#[support::tier(standard, "is too slow for the quick tier")]
#[test]
fn extend_dropped_at_any_step_leaves_no_key() {
    drop_at_every_step(extending, ms(0)..ms(300), 25, 5);
}
