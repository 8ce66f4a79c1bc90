//! The scenarios that are searched, and the result that each must have.
//!
//! The standard tier uses small scenarios. `scripts/test --full models` searches larger ones.

use super::world::World;
use super::*;
use crate::quorum::search::{Found, full, search};

/// The base scenario: two clients with one round each, and no clock drift.
pub(super) const TWO: Scenario = Scenario {
    rule: Rule::Right,
    clients: 2,
    cold: false,
    rounds: 1,
    extensions: 0,
    ttl: 2,
    drift: 0,
    fencing: false,
    shared: [false; CLIENTS],
    longer: 0,
    downgrades: false,
    tickets: false,
    losses: 0,
    loss: Loss::Empty,
    breaks: 0,
    strays: false,
    late: 0,
    hangs: 0,
    deletes: false,
    releases: false,
    to_the_end: false,
    prefix: &[],
    horizon: 3,
};

pub(super) fn run(scenario: &Scenario, cap: usize) -> Found<Step> {
    let begin = std::time::Instant::now();
    let found = search::<World>(scenario, cap);
    println!("{scenario:?}\n  {found} in {:.1?}", begin.elapsed());
    found
}

/// Asserts that no invariant is violated in any reachable state.
fn sound(scenario: &Scenario) {
    let found = run(scenario, sized(1_000_000, 5_000_000));
    assert!(found.fault.is_none(), "{found}");
    assert!(found.complete, "the scenario is too large: {found}");
}

fn broken(scenario: &Scenario, what: &str) {
    let found = run(scenario, 2_000_000);
    let said = found.fault.as_ref().map(|(said, _)| said.as_str());
    assert!(said.is_some_and(|said| said.contains(what)), "{found}");
}

/// Picks the value for the standard tier or for the full tier.
fn sized<T>(everyday: T, whole: T) -> T {
    if full() { whole } else { everyday }
}

/// A prefix in which two nodes grant the lock to the first client. Standard runs start here to save time.
pub(super) const HELD: &[Step] = &[Step::Begin(0), Step::Serve(0, 0), Step::Serve(0, 1)];

/// [`HELD`], after which one tick passes and the second client begins a round.
const HELD_AND_ASKED: &[Step] = &[
    Step::Begin(0),
    Step::Serve(0, 0),
    Step::Serve(0, 1),
    Step::Tick { but: None },
    Step::Begin(1),
];

/// [`HELD_AND_ASKED`], after which the third node grants the lock to the second client.
const RIVALLED: &[Step] = &[
    Step::Begin(0),
    Step::Serve(0, 0),
    Step::Serve(0, 1),
    Step::Tick { but: None },
    Step::Begin(1),
    Step::Serve(1, 2),
];

#[support::tier(standard, "checks a model")]
#[test]
fn late_replies_keep_mutual_exclusion() {
    sound(&Scenario {
        late: sized(1, 6),
        releases: true,
        horizon: sized(3, 4),
        ..TWO
    });
}

#[support::tier(standard, "checks a model")]
#[test]
fn retried_acquire_rounds_keep_mutual_exclusion() {
    sound(&Scenario {
        rounds: 2,
        releases: true,
        prefix: HELD_AND_ASKED,
        horizon: 2,
        ..TWO
    });
}

#[support::tier(standard, "checks a model")]
#[test]
fn restoring_keys_keeps_mutual_exclusion() {
    for loss in [Loss::Empty, Loss::Flushed] {
        sound(&Scenario {
            extensions: 1,
            losses: 1,
            loss,
            late: sized(0, 1),
            prefix: RIVALLED,
            horizon: 2,
            ..TWO
        });
    }
}

#[support::tier(standard, "checks a model")]
#[test]
fn extension_on_stale_data_keeps_mutual_exclusion() {
    for loss in [Loss::WithData, Loss::WithoutLastWrite] {
        sound(&Scenario {
            extensions: 1,
            losses: 1,
            loss,
            late: sized(0, 1),
            prefix: RIVALLED,
            horizon: 2,
            ..TWO
        });
    }
}

#[support::tier(standard, "checks a model")]
#[test]
fn node_restart_keeps_mutual_exclusion() {
    let losses = [Loss::Empty, Loss::WithoutLastWrite, Loss::Flushed];
    for loss in losses {
        sound(&Scenario {
            cold: true,
            losses: 1,
            loss,
            late: sized(0, 1),
            prefix: HELD,
            horizon: 2,
            ..TWO
        });
    }
}

#[support::tier(standard, "checks a model")]
#[test]
fn broken_connection_keeps_mutual_exclusion() {
    sound(&Scenario {
        breaks: sized(1, 2),
        strays: true,
        late: sized(0, 1),
        horizon: 2,
        ..TWO
    });
}

#[support::tier(standard, "checks a model")]
#[test]
fn drift_within_allowance_keeps_mutual_exclusion() {
    sound(&Scenario {
        ttl: 3,
        drift: 1,
        late: sized(0, 1),
        horizon: sized(3, 4),
        ..TWO
    });
}

#[support::tier(standard, "checks a model")]
#[test]
fn tokens_grow_from_holder_to_holder() {
    sound(&Scenario {
        fencing: true,
        late: sized(1, 2),
        releases: true,
        horizon: sized(1, 2),
        ..TWO
    });
}

#[support::tier(standard, "checks a model")]
#[test]
fn fencing_tokens_increase_although_one_node_loses_its_counter() {
    for loss in [Loss::Empty, Loss::WithoutLastWrite, Loss::Flushed] {
        sound(&Scenario {
            fencing: true,
            losses: 1,
            loss,
            releases: true,
            late: sized(0, 1),
            prefix: sized(HELD_AND_ASKED, HELD),
            horizon: sized(1, 3),
            ..TWO
        });
    }
}

#[support::tier(standard, "checks a model")]
#[test]
fn lock_deleted_on_all_nodes_is_never_renewed() {
    sound(&Scenario {
        clients: 1,
        deletes: true,
        extensions: 2,
        late: sized(0, 2),
        horizon: sized(0, 2),
        ..TWO
    });
}

#[support::tier(standard, "checks a model")]
#[test]
fn no_key_remains_once_all_clients_are_idle() {
    sound(&Scenario {
        to_the_end: true,
        late: sized(0, 1),
        breaks: 1,
        releases: true,
        extensions: sized(0, 1),
        clients: 1,
        horizon: sized(3, 2),
        ..TWO
    });
}

/// A request from a closed connection may run after its rollback. The client cannot prevent that orphaned key, which
/// expires with its TTL.
#[support::tier(standard, "checks a model")]
#[test]
fn request_of_closed_connection_may_orphan_a_key() {
    let stray = Scenario {
        to_the_end: true,
        clients: 1,
        breaks: 1,
        strays: true,
        ..TWO
    };
    broken(&stray, "a key is left");
}

#[support::tier(standard, "checks a model")]
#[test]
fn missing_restart_guard_allows_two_holders() {
    let rule = Rule::NoRestartGuard;
    let losses = 1;
    broken(
        &Scenario {
            rule,
            losses,
            ..TWO
        },
        "two holders",
    );
}

#[support::tier(standard, "checks a model")]
#[test]
fn restart_delay_below_ttl_allows_two_holders() {
    let guarded = |rule| Scenario {
        rule,
        losses: 1,
        prefix: HELD,
        ..TWO
    };
    broken(&guarded(Rule::ShortDelay), "two holders");
    sound(&guarded(Rule::Right));
}

#[support::tier(standard, "checks a model")]
#[test]
fn trusting_restart_marker_of_an_earlier_server_run_allows_two_holders() {
    let restarted = |rule| Scenario {
        rule,
        cold: true,
        losses: 1,
        loss: Loss::WithoutLastWrite,
        prefix: HELD,
        ..TWO
    };
    broken(&restarted(Rule::MarkerOfAnotherRun), "two holders");
    sound(&restarted(Rule::Right));
}

#[support::tier(standard, "checks a model")]
#[test]
fn not_checking_for_a_flushed_node_allows_two_holders() {
    let flushed = |rule| Scenario {
        rule,
        losses: 1,
        loss: Loss::Flushed,
        prefix: HELD,
        ..TWO
    };
    broken(&flushed(Rule::MarkerUnread), "two holders");
    sound(&flushed(Rule::Right));
}

#[support::tier(standard, "checks a model")]
#[test]
fn counting_late_extension_revives_a_lease() {
    let late = |rule| Scenario {
        rule,
        clients: 1,
        extensions: 1,
        ..TWO
    };
    broken(&late(Rule::ExtensionAfterDeadline), "came back");
    sound(&late(Rule::Right));
}

/// If an extension counts a restored key on a node that has lost its data and has no vote, the search must find two
/// holders. Another client may have been granted the lock on that node before the loss.
#[support::tier(standard, "checks a model")]
#[test]
fn extending_on_voteless_node_allows_two_holders() {
    let healed = |loss| Scenario {
        rule: Rule::ExtensionCountsAnyNode,
        extensions: 1,
        losses: 1,
        loss,
        prefix: HELD_AND_ASKED,
        horizon: 2,
        ..TWO
    };
    broken(&healed(Loss::Empty), "two holders");
    broken(&healed(Loss::Flushed), "two holders");
}

/// Why a lock that was granted during a rolling restart cannot rest on the node that was waiting then. A paused client
/// still counts a grant that this node has lost, and its delayed request finds another node free later.
#[support::tier(standard, "checks a model")]
#[test]
fn extending_a_grant_without_a_vote_allows_two_holders() {
    let rolling = |rule| Scenario {
        rule,
        longer: 1,
        extensions: 1,
        losses: 1,
        loss: Loss::WithoutLastWrite,
        prefix: &[
            Step::Begin(0),
            Step::Serve(0, 0),
            Step::Restart(0),
            Step::Meet(1, 0),
            Step::Begin(1),
            Step::Serve(1, 1),
            Step::Serve(1, 2),
        ],
        horizon: 2,
        ..TWO
    };
    broken(&rolling(Rule::GrantWithoutVoteExtends), "two holders");
    sound(&rolling(Rule::Right));
}

/// The third node loses a rival's grant, and an extension then sets the holder's key there.
#[support::tier(standard, "checks a model")]
#[test]
fn ticket_on_a_bare_quorum_without_votes_allows_two_holders() {
    let attached = |rule| Scenario {
        rule,
        tickets: true,
        extensions: 2,
        losses: sized(1, 2),
        loss: Loss::WithoutLastWrite,
        prefix: &[
            Step::Begin(0),
            Step::Serve(0, 0),
            Step::Serve(0, 1),
            Step::Tick { but: None },
            Step::Begin(1),
            Step::Serve(1, 2),
            Step::Restart(2),
            Step::Meet(0, 2),
            Step::Extend(0),
            Step::Serve(0, 2),
            Step::Serve(0, 0),
            Step::Hang(0, 1),
        ],
        horizon: 2,
        ..TWO
    };
    broken(&attached(Rule::TicketOnAnyQuorum), "two holders");
    sound(&attached(Rule::Right));
}

#[support::tier(standard, "checks a model")]
#[test]
fn dating_a_restart_by_the_last_contact_allows_two_holders() {
    let late = |rule| Scenario {
        rule,
        losses: 1,
        loss: Loss::WithoutLastWrite,
        prefix: &[
            Step::Tick { but: None },
            Step::Begin(0),
            Step::Serve(0, 0),
            Step::Serve(0, 1),
        ],
        ..TWO
    };
    broken(&late(Rule::DatedByLastContact), "two holders");
    sound(&late(Rule::Right));
}

#[support::tier(standard, "checks a model")]
#[test]
fn trust_aof_is_safe_unless_the_file_lacks_a_write() {
    let trusting = |loss, losses| Scenario {
        rule: Rule::TrustAof,
        fencing: true,
        loss,
        losses,
        prefix: HELD,
        horizon: sized(1, 2),
        ..TWO
    };
    sound(&trusting(Loss::WithData, sized(1, 2)));
    sound(&trusting(Loss::Empty, 1));
    let torn = trusting(Loss::WithoutLastWrite, 1);
    broken(&torn, "token");
    broken(
        &Scenario {
            fencing: false,
            ..torn
        },
        "two holders",
    );
}

#[support::tier(standard, "checks a model")]
#[test]
fn restoring_every_key_revives_a_deleted_lock() {
    broken(
        &Scenario {
            rule: Rule::HealingWithoutDeletedVotes,
            clients: 1,
            deletes: true,
            extensions: 1,
            ..TWO
        },
        "deleted everywhere is renewed",
    );
}

#[support::tier(standard, "checks a model")]
#[test]
fn rolling_back_only_confirmed_grants_orphans_a_key() {
    broken(
        &Scenario {
            rule: Rule::RollbackWhereGranted,
            clients: 1,
            to_the_end: true,
            ..TWO
        },
        "a key is left",
    );
}

#[support::tier(standard, "checks a model")]
#[test]
fn release_that_is_not_resent_orphans_a_key() {
    let broke = |rule| Scenario {
        rule,
        clients: 1,
        to_the_end: true,
        breaks: 1,
        releases: true,
        ..TWO
    };
    broken(&broke(Rule::PendingReleasesDropped), "a key is left");
    sound(&broke(Rule::Right));
}

#[support::tier(standard, "checks a model")]
#[test]
fn extension_timeout_keeps_mutual_exclusion() {
    sound(&Scenario {
        extensions: 2,
        hangs: sized(1, 2),
        prefix: RIVALLED,
        horizon: sized(2, 3),
        ..TWO
    });
}

#[support::tier(standard, "checks a model")]
#[test]
fn validity_from_decision_time_allows_two_holders() {
    let rule = Rule::ValidityFromDecision;
    broken(&Scenario { rule, ..TWO }, "two holders");
}

#[support::tier(standard, "checks a model")]
#[test]
fn quorum_of_reachable_nodes_allows_two_holders() {
    let rule = Rule::QuorumOfReachable;
    let breaks = 2;
    broken(
        &Scenario {
            rule,
            breaks,
            ..TWO
        },
        "two holders",
    );
}

#[support::tier(standard, "checks a model")]
#[test]
fn drift_without_allowance_allows_two_holders() {
    broken(
        &Scenario {
            rule: Rule::NoAllowance,
            ttl: 3,
            drift: 1,
            ..TWO
        },
        "two holders",
    );
}

/// A client that has lost the lock releases late, and deletes the keys of the next holder.
#[support::tier(standard, "checks a model")]
#[test]
fn release_without_owner_check_allows_two_holders() {
    broken(
        &Scenario {
            rule: Rule::DeleteWithoutCompare,
            rounds: 2,
            releases: true,
            prefix: HELD_AND_ASKED,
            ..TWO
        },
        "two holders",
    );
}

/// One reader, and a writer that starts later.
pub(super) const READ: Scenario = Scenario {
    shared: [true, false, false],
    ..TWO
};

/// Two readers, of which the first has the longer TTL, and one writer.
const READERS: Scenario = Scenario {
    clients: 3,
    shared: [true, true, false],
    ttl: 1,
    longer: 2,
    releases: true,
    prefix: HELD,
    horizon: 2,
    ..TWO
};

#[support::tier(standard, "checks a model")]
#[test]
fn writer_never_overlaps_readers() {
    sound(&Scenario {
        extensions: 1,
        late: sized(0, 1),
        releases: true,
        prefix: HELD_AND_ASKED,
        ..READ
    });
    sound(&Scenario {
        losses: 1,
        late: sized(0, 1),
        prefix: HELD,
        ..READ
    });
    sound(&Scenario {
        late: sized(0, 1),
        ..READERS
    });
}

#[support::tier(standard, "checks a model")]
#[test]
fn downgraded_writer_never_overlaps_a_writer() {
    for second in [false, true] {
        sound(&Scenario {
            shared: [false, second, false],
            downgrades: true,
            releases: true,
            late: sized(0, 1),
            prefix: HELD,
            ..TWO
        });
    }
}

#[support::tier(standard, "checks a model")]
#[test]
fn writing_during_downgrade_overlaps_a_reader() {
    let down = Scenario {
        rule: Rule::AloneUntilAnswer,
        shared: [false, true, false],
        downgrades: true,
        late: 2,
        prefix: HELD,
        ..TWO
    };
    broken(&down, "two holders");
}

#[support::tier(standard, "checks a model")]
#[test]
fn reader_deleting_shared_key_admits_a_writer() {
    let rule = Rule::ReaderOpensGate;
    broken(&Scenario { rule, ..READERS }, "two holders");
}

#[support::tier(standard, "checks a model")]
#[test]
fn expiring_a_reader_by_another_readers_ttl_admits_a_writer() {
    for rule in [Rule::OneEndForAll, Rule::ReadersByAskersTtl] {
        broken(&Scenario { rule, ..READERS }, "two holders");
    }
}

#[support::tier(standard, "checks a model")]
#[test]
fn reader_without_quorum_or_restart_guard_overlaps_a_writer() {
    let rule = Rule::ReaderNeedsOneNode;
    broken(&Scenario { rule, ..READ }, "two holders");
    let (rule, losses) = (Rule::NoRestartGuard, 1);
    broken(
        &Scenario {
            rule,
            losses,
            ..READ
        },
        "two holders",
    );
}
