//! Checks the renewal rule against a model of a follower and its leader, whose links may stall.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;

const TTL: Duration = Duration::from_secs(10);
const IN_ENSEMBLE: i64 = 1 << 32;

fn at(millis: u64) -> Instant {
    Instant::from_nanos(millis * 1_000_000)
}

/// The complete renewal rule, and faulty variants that each omit one of its precautions.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Rule {
    Whole,
    NoWaitForPing,
    OneRoundTrip,
    AssumedTick,
}

enum Message {
    Ping,
    /// The follower's answer to a ping: whether it has heard from the client.
    Report(bool),
    Request(Proof),
}

/// Simulates a session, and returns whether the client ever relied on a later expiry than the leader's. That would let
/// two clients hold a lock, because the follower can be cut off at any moment.
fn overestimates(rule: Rule, seed: u64) -> bool {
    let mut random = StdRng::seed_from_u64(seed);
    let ping_every = [100, 1000, 3000, 8000][seed as usize % 4];
    let min_timeout = Duration::from_millis(4 * ping_every);
    let timeout = timeout_for(TTL, None).max(min_timeout);
    let mut client = Renewals::new(timeout, at(0));
    if rule != Rule::AssumedTick {
        client.on_min_timeout(min_timeout);
    }
    let (mut up, mut down) = (VecDeque::new(), VecDeque::new());
    let (mut up_stalls_until, mut down_stalls_until) = (0, 0);
    let (mut heard, mut expiry) = (false, at(0).after(timeout));
    for millis in (0..60_000).step_by(50) {
        let now = at(millis);
        if millis % ping_every == 0 {
            down.push_back(Message::Ping);
        }
        if random.random_ratio(1, 10) {
            heard = true;
            client.on_heartbeat(now, now);
            if rule == Rule::NoWaitForPing {
                client.pinged = now;
            }
        }
        if random.random_ratio(1, 10) {
            heard = true;
            up.push_back(Message::Request(client.on_request(now)));
        }
        for stalls_until in [&mut up_stalls_until, &mut down_stalls_until] {
            if random.random_ratio(1, 200) {
                *stalls_until = millis + random.random_range(0..8000);
            }
        }
        if millis >= up_stalls_until {
            match up.pop_front() {
                Some(Message::Report(true)) => expiry = now.after(timeout),
                Some(request @ Message::Request(_)) => down.push_back(request),
                _ => {}
            }
        }
        if millis >= down_stalls_until {
            match down.pop_front() {
                Some(Message::Ping) => up.push_back(Message::Report(std::mem::take(&mut heard))),
                Some(Message::Request(mut proof)) => {
                    if rule == Rule::OneRoundTrip {
                        proof.reported = proof.pinged;
                    }
                    client.on_reply(proof, IN_ENSEMBLE);
                }
                _ => {}
            }
        }
        if client.lasts_until(expiry.after(Duration::from_nanos(1))) {
            return true;
        }
    }
    false
}

#[test]
fn client_never_overestimates_session_expiry() {
    let wrong = (0..100).find(|&seed| overestimates(Rule::Whole, seed));
    assert_eq!(wrong, None);
}

#[test]
fn omitting_any_step_of_session_renewal_overestimates_session_expiry() {
    for rule in [Rule::NoWaitForPing, Rule::OneRoundTrip, Rule::AssumedTick] {
        assert!((0..100).any(|seed| overestimates(rule, seed)), "{rule:?}");
    }
}

#[test]
fn session_outlasts_the_ttl_despite_slow_heartbeats() {
    let mut client = Renewals::new(timeout_for(TTL, None), at(0));
    assert_eq!(client.heartbeat_interval(), Duration::from_millis(500));
    for sent in (500..30_000).step_by(500) {
        client.on_heartbeat(at(sent), at(sent + 400));
        let now = at(sent + 899);
        assert!(client.can_last_until(now.after(TTL), now));
        for _ in 0..2 {
            let proof = client.on_request(now);
            client.on_reply(proof, IN_ENSEMBLE);
        }
        assert!(client.lasts_until(now.after(TTL)));
    }
}

#[test]
fn one_request_renews_a_session_only_on_a_standalone_server() {
    for (zxid, renewed) in [(7, true), (IN_ENSEMBLE + 7, false), (0, false)] {
        let mut client = Renewals::new(TTL, at(0));
        let proof = client.on_request(at(5000));
        client.on_reply(proof, zxid);
        assert_eq!(client.lasts_until(at(5000).after(TTL)), renewed);
    }
}
