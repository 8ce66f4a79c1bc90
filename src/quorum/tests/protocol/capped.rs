//! Scenarios that are too large to search whole. The search is breadth-first, so these tests rule out short
//! counterexamples only. Each scenario has a smaller form in `cases.rs`, whose search must finish.

use super::cases::{HELD, READ, TWO, run};
use super::*;

fn sound_up_to_cap(scenario: &Scenario) {
    let found = run(scenario, 3_000_000);
    assert!(found.fault.is_none(), "{found}");
}

/// No prefix, an extension and a late reply.
const OPEN: Scenario = Scenario {
    extensions: 1,
    late: 1,
    horizon: 4,
    ..TWO
};

#[support::tier(full, "searches millions of states")]
#[test]
fn data_loss_has_no_short_counterexample() {
    for loss in [
        Loss::Empty,
        Loss::Flushed,
        Loss::WithData,
        Loss::WithoutLastWrite,
    ] {
        let lossy = Scenario {
            losses: 1,
            loss,
            ..OPEN
        };
        sound_up_to_cap(&lossy);
        sound_up_to_cap(&Scenario {
            cold: true,
            extensions: 0,
            ..lossy
        });
        sound_up_to_cap(&Scenario {
            fencing: true,
            releases: true,
            ..lossy
        });
    }
}

#[support::tier(full, "searches millions of states")]
#[test]
fn network_and_clock_faults_have_no_short_counterexample() {
    sound_up_to_cap(&Scenario {
        rounds: 2,
        late: 1,
        releases: true,
        prefix: HELD,
        ..TWO
    });
    sound_up_to_cap(&Scenario {
        breaks: 2,
        strays: true,
        horizon: 2,
        ..OPEN
    });
    sound_up_to_cap(&Scenario {
        ttl: 3,
        drift: 1,
        late: 2,
        ..OPEN
    });
    sound_up_to_cap(&Scenario {
        fencing: true,
        late: 3,
        releases: true,
        ..TWO
    });
    sound_up_to_cap(&Scenario {
        to_the_end: true,
        late: 2,
        breaks: 1,
        releases: true,
        horizon: 2,
        ..OPEN
    });
    sound_up_to_cap(&Scenario {
        extensions: 2,
        hangs: 2,
        late: 1,
        prefix: HELD,
        ..TWO
    });
}

#[support::tier(full, "searches millions of states")]
#[test]
fn shared_locks_have_no_short_counterexample() {
    sound_up_to_cap(&Scenario {
        extensions: 1,
        late: 2,
        releases: true,
        ..READ
    });
    sound_up_to_cap(&Scenario {
        extensions: 1,
        losses: 1,
        ..READ
    });
}
