//! Wrong histories that the judge must reject, most beside a similar one that the manual allows.

use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use quorumlock::testing::world::ProcessId;
use quorumlock::{Loss, ReleaseError};

use super::Judge;
use crate::availability::history::{
    Call, Close, Comeback, Effect, End, Fault, History, Hold, Outcome, Period, Ticket,
};
use crate::availability::secs;
use crate::availability::settings::Settings;
use crate::common::ms;

fn period(seconds: Range<f64>) -> Period {
    Duration::from_secs_f64(seconds.start)..Duration::from_secs_f64(seconds.end)
}

/// A history of one lock, with times in seconds.
struct Case {
    settings: Settings,
    history: History,
}

impl Case {
    fn new(nodes: usize) -> Self {
        Case {
            settings: Settings::defaults(nodes),
            history: History::default(),
        }
    }

    fn fault(&mut self, nodes: Range<usize>, seconds: Range<f64>, effect: Effect) {
        let faults = nodes.map(|node| Fault {
            node,
            period: period(seconds.clone()),
            effect,
        });
        self.history.faults.extend(faults);
    }

    /// Restarts all nodes, the first at 100 s.
    fn in_turn(&mut self, comeback: Comeback, apart: f64, down: f64) {
        for node in 0..self.settings.nodes {
            let at = 100.0 + apart * node as f64;
            self.fault(node..node + 1, at..at + down, Effect::Restart(comeback));
        }
    }

    /// A call that has used up its `wait`, in whole seconds.
    fn call(&mut self, process: ProcessId, seconds: Range<f64>, outcome: Outcome) -> &mut Call {
        let period = period(seconds);
        let wait = secs((period.end - period.start).as_secs());
        self.history.calls.push(Call {
            process,
            period,
            wait,
            outcome,
            ..Call::default()
        });
        self.history.calls.last_mut().unwrap()
    }

    /// A lock that is granted at once, and released.
    fn hold(&mut self, process: ProcessId, seconds: Range<f64>) -> &mut Hold {
        self.call(
            process,
            seconds.start - 0.005..seconds.start,
            Outcome::Granted,
        );
        let period = period(seconds);
        let end = End::Released {
            began: period.end,
            result: Ok(()),
            keys: 0,
        };
        self.history.holds.push(Hold {
            process,
            period,
            end,
            ..Hold::default()
        });
        self.history.holds.last_mut().unwrap()
    }

    fn freeze(&mut self, process: ProcessId, seconds: Range<f64>) {
        self.history.freezes.push((process, period(seconds)));
    }

    #[track_caller]
    fn assert_allowed(&self) {
        Judge::new(&self.settings, &self.history).causes().unwrap();
    }

    #[track_caller]
    fn assert_rejected(&self, rule: &str) {
        let error = Judge::new(&self.settings, &self.history)
            .causes()
            .unwrap_err();
        assert!(error.starts_with(rule), "{error}");
    }
}

#[test]
fn waiters_do_not_excuse_each_other() {
    let held_until = |end| {
        let mut case = Case::new(3);
        case.hold(0, 90.0..end);
        case.call(1, 100.0..130.0, Outcome::Contended);
        case.call(2, 100.5..130.5, Outcome::Contended);
        case
    };
    held_until(101.0).assert_rejected("needless wait");
    held_until(131.0).assert_allowed();
}

#[test]
fn second_holder_long_after_replacements() {
    for at in [240.0, 300.0] {
        let mut case = Case::new(3);
        case.in_turn(Comeback::Replaced, 30.0, 0.0);
        case.hold(0, 90.0..400.0);
        case.hold(1, at..at + 1.0).beside = Some(0);
        case.assert_rejected("two holders");
        case.fault(0..3, 95.0..400.0, Effect::NoDial);
        case.assert_allowed();
    }
}

#[test]
fn second_holder_beside_a_healthy_fifth_node() {
    let mut case = Case::new(5);
    case.fault(0..4, 100.0..101.0, Effect::Restart(Comeback::Empty));
    case.hold(0, 90.0..105.0);
    case.freeze(0, 99.0..104.0);
    case.hold(1, 102.0..103.0).beside = Some(0);
    case.assert_rejected("two holders");
    case.fault(4..5, 100.0..110.0, Effect::Cut(1));
    case.assert_allowed();
}

#[test]
fn grant_by_an_emptied_majority() {
    let granted_at = |at, others| {
        let mut case = Case::new(5);
        case.fault(0..3, 100.0..101.0, Effect::Restart(Comeback::Empty));
        case.fault(3..5, 100.0..140.0, others);
        case.hold(0, at..at + 1.0);
        case
    };
    let down = Effect::Restart(Comeback::WithData);
    granted_at(110.0, down).assert_rejected("grant without votes");
    granted_at(150.0, down).assert_rejected("grant without votes");
    granted_at(112.0, Effect::Cut(0)).assert_rejected("grant without votes");
    let mut case = granted_at(112.0, down);
    case.assert_allowed();
    case.settings.ttl = secs(30);
    case.assert_rejected("grant without votes");
}

#[test]
fn grant_before_the_restart_delay() {
    let granted_at = |at| {
        let mut case = Case::new(3);
        case.in_turn(Comeback::WithData, 0.0, 1.0);
        case.hold(0, at..200.0);
        case
    };
    granted_at(150.0).assert_rejected("grant without votes");
    granted_at(163.0).assert_allowed();
}

#[test]
fn loss_in_a_rolling_restart() {
    for (comeback, ttl) in [
        (Comeback::Empty, 10),
        (Comeback::Empty, 3),
        (Comeback::WithData, 3),
    ] {
        let down_for = |down| {
            let mut case = Case::new(3);
            case.settings.ttl = secs(ttl);
            case.in_turn(comeback, 15.0, down);
            case.hold(0, 90.0..114.5 + ttl as f64).end = End::Lost(Loss::Expired);
            case
        };
        down_for(1.0).assert_rejected("needless loss");
        down_for(ttl as f64).assert_allowed();
    }
}

#[test]
fn loss_after_a_short_pause() {
    let mut case = Case::new(3);
    case.hold(0, 90.0..120.0).end = End::Lost(Loss::Expired);
    case.freeze(0, 119.0..120.0);
    case.assert_rejected("needless loss");
    case.freeze(0, 112.0..119.0);
    case.assert_allowed();
    case.history.holds[0].end = End::Lost(Loss::Frozen);
    case.assert_rejected("wrong loss");
}

#[test]
fn outage_long_after_a_replacement() {
    // The first caller has been connected to the old servers, and the second is new.
    for process in [0, 1] {
        let refused_at = |at| {
            let mut case = Case::new(3);
            case.in_turn(Comeback::Replaced, 0.0, 0.0);
            case.hold(0, 90.0..400.0);
            case.call(process, at..at + 0.005, Outcome::Unavailable)
                .lock = 1;
            case
        };
        refused_at(225.0).assert_rejected("needless failure");
        refused_at(175.0).assert_allowed();
    }
}

#[test]
fn slow_grant_of_a_free_lock() {
    let mut case = Case::new(3);
    case.call(0, 100.0..129.0, Outcome::Granted).wait = secs(30);
    case.assert_rejected("needless wait");
    case.fault(0..2, 90.0..128.0, Effect::Cut(0));
    case.assert_allowed();
}

#[test]
fn grant_delayed_by_a_minority() {
    let mut case = Case::new(3);
    case.hold(0, 80.0..81.0);
    case.call(0, 100.0..100.4, Outcome::Granted);
    case.fault(0..1, 90.0..110.0, Effect::Busy(secs(2)));
    case.assert_rejected("delay by a minority");
    case.fault(1..2, 90.0..110.0, Effect::Busy(secs(2)));
    case.assert_allowed();
}

#[test]
fn failure_at_the_wrong_time() {
    let returns_after = |took: f64, wait, attempts| {
        let mut case = Case::new(3);
        case.settings.retry_delay = Some(ms(200));
        case.hold(0, 90.0..500.0);
        let call = case.call(1, 100.0..100.0 + took, Outcome::Contended);
        (call.wait, call.attempts) = (secs(wait), attempts);
        case
    };
    returns_after(300.0, 5, None).assert_rejected("late return");
    returns_after(1.0, 5, None).assert_rejected("early failure");
    returns_after(5.1, 5, None).assert_allowed();
    returns_after(5.0, 30, Some(3)).assert_rejected("too many attempts");
    returns_after(0.21, 30, Some(3)).assert_rejected("early failure");
    returns_after(0.41, 30, Some(3)).assert_allowed();
}

#[test]
fn error_of_the_wrong_kind() {
    for outcome in [
        Outcome::Contended,
        Outcome::Unavailable,
        Outcome::TooSlow,
        Outcome::Other,
    ] {
        let (mut held, mut cut) = (Case::new(3), Case::new(3));
        held.hold(0, 90.0..110.0);
        cut.fault(0..2, 90.0..110.0, Effect::Cut(1));
        for (mut case, right) in [(held, Outcome::Contended), (cut, Outcome::Unavailable)] {
            case.call(1, 100.0..105.0, outcome);
            if outcome == right {
                case.assert_allowed();
            } else {
                case.assert_rejected("wrong error");
            }
        }
    }
}

#[test]
fn key_left_on_a_connected_node() {
    let left_on = |node| {
        let mut case = Case::new(3);
        case.fault(0..2, 90.0..110.0, Effect::Cut(0));
        case.call(0, 100.0..105.0, Outcome::Unavailable).leftovers = vec![(node, ms(105_002))];
        case
    };
    left_on(2).assert_rejected("no rollback");
    left_on(0).assert_allowed();
}

#[test]
fn dead_holder_blocks_beyond_its_ttl() {
    let refused_at = |at| {
        let mut case = Case::new(3);
        case.hold(0, 90.0..100.0).end = End::Abandoned;
        case.call(1, 100.0..at, Outcome::Contended);
        case
    };
    refused_at(113.0).assert_rejected("needless wait");
    refused_at(109.0).assert_allowed();
}

#[test]
fn valid_ticket_is_refused() {
    let refused_at = |at, keys: &[usize]| {
        let mut case = Case::new(3);
        case.hold(0, 90.0..90.1).end = End::Detached {
            valid_until: secs(99),
        };
        case.call(1, at..at + 0.005, Outcome::TicketLost).ticket = Some(Ticket {
            hold: 0,
            keys: keys.to_vec(),
        });
        case
    };
    refused_at(95.0, &[0, 1]).assert_rejected("needless failure");
    refused_at(95.0, &[]).assert_rejected("needless failure");
    refused_at(101.0, &[]).assert_allowed();
}

#[test]
fn release_with_the_wrong_result() {
    let released = |result, keys| {
        let mut case = Case::new(3);
        case.hold(0, 90.0..100.0).end = End::Released {
            began: ms(99_990),
            result,
            keys,
        };
        case
    };
    released(Ok(()), 1).assert_allowed();
    released(Ok(()), 2).assert_rejected("confirmed release left the lock");
    released(Err(ReleaseError::Lost(Loss::Deleted)), 0).assert_rejected("wrong loss");
    let mut case = released(
        Err(ReleaseError::Unconfirmed {
            confirmed: 1,
            needed: 2,
            nodes: 3,
        }),
        2,
    );
    case.assert_rejected("needlessly unconfirmed");
    case.fault(0..2, 98.0..110.0, Effect::Cut(0));
    case.assert_allowed();
}

#[test]
fn close_with_the_wrong_result() {
    let closed = |at, is_ok, keys| {
        let mut case = Case::new(3);
        case.hold(0, 90.0..100.0);
        case.history.closes.push(Close {
            process: 0,
            lock: 0,
            period: period(100.0..at),
            is_ok,
            keys,
        });
        case
    };
    closed(100.1, true, 1).assert_allowed();
    closed(100.1, true, 2).assert_rejected("confirmed close left the lock");
    closed(100.1, false, 0).assert_rejected("needlessly unconfirmed");
    closed(110.0, true, 0).assert_rejected("late return");
}

#[test]
fn grant_by_one_reachable_voter() {
    let mut case = Case::new(3);
    case.hold(0, 50.0..51.0);
    case.fault(1..2, 100.0..101.0, Effect::Restart(Comeback::Empty));
    case.hold(0, 110.0..111.0);
    case.assert_allowed();
    case.fault(0..1, 90.0..200.0, Effect::Cut(0));
    case.assert_rejected("grant without votes");
}

#[test]
fn loss_to_a_cut_after_the_extension() {
    let cut = |seconds| {
        let mut case = Case::new(3);
        case.fault(0..3, seconds, Effect::Cut(0));
        case.hold(0, 90.0..120.0).end = End::Lost(Loss::Expired);
        case
    };
    cut(115.9..116.1).assert_rejected("needless loss");
    cut(113.0..120.0).assert_allowed();
}

/// The extension is sent at 119.345 s, and its replies arrive 180 ms later.
#[test]
fn loss_to_a_cut_before_distant_replies() {
    let cut_at = |start| {
        let mut case = Case::new(3);
        (case.settings.ttl, case.settings.round_trip) = (secs(1), ms(180));
        case.fault(0..3, start..120.0, Effect::Cut(0));
        case.hold(0, 90.0..120.0).end = End::Lost(Loss::Expired);
        case
    };
    cut_at(119.52).assert_allowed();
    cut_at(119.53).assert_rejected("needless loss");
}

#[test]
fn hold_outlasts_a_long_cut() {
    let mut case = Case::new(3);
    case.hold(0, 90.0..210.0);
    case.fault(0..1, 100.0..200.0, Effect::Cut(0));
    case.assert_allowed();
    case.fault(1..2, 150.0..161.0, Effect::Cut(0));
    case.assert_rejected("unreported loss");
}

#[test]
fn old_try_excuses_no_keys() {
    let tried_at = |at| {
        let mut case = Case::new(3);
        case.hold(0, 10.0..100.001).end = End::Released {
            began: secs(100),
            result: Ok(()),
            keys: 3,
        };
        case.call(1, at..at + 0.005, Outcome::Contended);
        case
    };
    tried_at(20.0).assert_rejected("confirmed release left the lock");
    tried_at(100.0).assert_allowed();
}

#[test]
fn handover_without_a_waiter() {
    let mut case = Case::new(3);
    case.hold(0, 90.0..100.0);
    case.call(1, 100.9..100.905, Outcome::Contended);
    case.assert_rejected("needless failure");
    case.call(2, 95.0..99.0, Outcome::Unanswered);
    case.freeze(2, 98.0..200.0);
    case.assert_allowed();
}

#[test]
fn slow_release_on_healthy_nodes() {
    let mut case = Case::new(3);
    case.hold(0, 90.0..104.0).end = End::Released {
        began: secs(100),
        result: Ok(()),
        keys: 0,
    };
    case.assert_rejected("late return");
    case.fault(0..2, 99.0..103.0, Effect::Cut(0));
    case.assert_allowed();
}

#[test]
fn slow_attempts_on_healthy_nodes() {
    let mut case = Case::new(3);
    case.settings.retry_delay = Some(ms(200));
    case.hold(1, 50.0..51.0);
    case.hold(0, 90.0..200.0);
    let call = case.call(1, 100.0..103.5, Outcome::Contended);
    (call.wait, call.attempts) = (secs(30), Some(3));
    case.assert_rejected("too many attempts");
    case.fault(0..3, 99.0..102.0, Effect::Cut(1));
    case.assert_allowed();
}

/// An excuse must not outlive the sentence that grants it.
#[test]
fn cited_sections_are_in_the_manual() {
    let sources = [
        include_str!("calls.rs"),
        include_str!("exclusion.rs"),
        include_str!("holds.rs"),
        include_str!("nodes.rs"),
        include_str!("obstacles.rs"),
        include_str!("rivals.rs"),
    ]
    .concat();
    let citations = sources.lines().filter_map(|line| {
        let (link, _) = line.split_once("// ")?.1.split_once(": ")?;
        link.split_once(".md#")
    });
    let (found, missing): (Vec<_>, Vec<_>) = citations.partition(|(page, anchor)| {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("docs/{page}.md"));
        let text = std::fs::read_to_string(path).unwrap().to_lowercase();
        let letters = |text: &str| text.replace(|c: char| !c.is_alphanumeric(), "");
        let mut headings = text.lines().filter(|line| line.starts_with('#'));
        headings.any(|heading| letters(heading) == letters(anchor))
    });
    assert!(!found.is_empty() && missing.is_empty(), "{missing:#?}");
}
