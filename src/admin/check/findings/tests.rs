//! Tests each finding on constructed measurements, without any server.

use super::super::measure::Sample;
use super::*;
use crate::clock::Instant;
use crate::config::Config;
use crate::proto::NodeState;
use crate::quorum::RestartGuard;

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);

fn config(nodes: usize) -> Config {
    Config::new((1..=nodes).map(|number| format!("redis://n{number}")))
}

/// Samples of a node whose answers take `trip`, and whose clock is `ahead` seconds ahead.
fn samples(trip: Duration, ahead: i64) -> Vec<Sample> {
    let sample = |count: u32| {
        let sent = Instant::from_nanos(10_000_000_000).after(SECOND / 50 * count);
        let micros = sent.after(trip / 2).as_nanos() / 1000;
        let time = 1_795_000_000_000_000 + micros as i64 + ahead * 1_000_000;
        Sample {
            sent,
            trip,
            time: Some(Duration::from_micros(time as u64)),
        }
    };
    (0..50).map(sample).collect()
}

/// A healthy node.
fn healthy(number: usize) -> Measurement {
    let mut measurement = Measurement::new(format!("n{number}:6379"));
    let report = &mut measurement.report;
    report.product = Some("Redis".into());
    report.version = Some("7.0.15".into());
    report.run_id = Some(format!("run {number}"));
    report.uptime = Some(3600 * SECOND);
    (report.aof, report.rdb, report.cluster) = (Some(true), Some(false), Some(false));
    report.fsync = Some("everysec".into());
    report.max_memory = Some(0);
    report.eviction_policy = Some("noeviction".into());
    report.record_state(NodeState::Ready);
    measurement.samples = samples(MS / 2, 0);
    measurement.own_offset = 1_795_000_000.0;
    measurement
}

fn failed(number: usize, fault: impl Into<Fault>) -> Measurement {
    let mut measurement = Measurement::new(format!("n{number}:6379"));
    measurement.own_offset = 1_795_000_000.0;
    measurement
        .report
        .record_state(NodeState::Down { why: fault.into() });
    measurement
}

/// The report on `nodes` healthy nodes, after `change` has modified their measurements.
fn judged(config: &Config, nodes: usize, change: impl FnOnce(&mut [Measurement])) -> Report {
    let mut measurements: Vec<_> = (1..=nodes).map(healthy).collect();
    change(&mut measurements);
    judge(
        &config.check().expect("settings"),
        measurements,
        Duration::ZERO,
    )
}

/// Returns the only finding that contains `words`.
fn found<'a>(report: &'a Report, words: &str) -> &'a Finding {
    let speaks = |finding: &&Finding| finding.measured.contains(words);
    let all: Vec<_> = report.findings.iter().filter(speaks).collect();
    let [one] = all[..] else {
        panic!("{} times {words:?}:\n{report}", all.len())
    };
    one
}

#[test]
fn cost_of_a_restart_follows_the_guard_and_the_persistence() {
    let judged = |config: &Config, nodes, change: fn(&mut [Measurement])| {
        let mut report = judged(config, nodes, change);
        report.add(restarts::cost_note(&config.check().unwrap(), &report.nodes));
        report
    };
    let trusting = config(3).restart_guard(RestartGuard::TrustAof);
    found(
        &judged(&trusting, 3, |_| {}),
        "counts again at once, or after 62s",
    );
    let blind = judged(&trusting, 3, |nodes| {
        nodes.iter_mut().for_each(|node| node.report.uptime = None)
    });
    found(&blind, "only if it comes back empty");
    let without_ids = judged(&config(3), 3, |nodes| {
        nodes.iter_mut().for_each(|node| node.report.run_id = None)
    });
    found(&without_ids, "only if it comes back empty");
    let report = judged(&config(3), 3, |_| {});
    assert!(
        found(&report, "does not count for 62s")
            .remedy
            .contains("trust-aof")
    );
    for (config, severity) in [(trusting, Severity::Warning), (config(3), Severity::Note)] {
        let report = judged(&config, 3, |nodes| nodes[1].report.aof = Some(false));
        found(&report, "does not count for 62s");
        assert_eq!(
            found(&report, "no append-only file on n2:6379:").severity,
            severity
        );
    }
}

/// The server never resets that counter, so a warning would last until its restart.
#[test]
fn past_slow_fsync_is_only_a_note() {
    let trusting = config(3).restart_guard(RestartGuard::TrustAof);
    let report = judged(&trusting, 3, |nodes| nodes[1].report.delayed_fsyncs = 1);
    let note = found(&report, "aof_delayed_fsync is 1");
    assert!(report.good && note.severity == Severity::Note, "{report}");
    assert!(note.remedy.contains("reply before they sync"), "{report}");
}

#[test]
fn trust_aof_warns_of_doubtful_files() {
    type Change = fn(&mut NodeReport);
    let cases: [(Change, &str); 3] = [
        (|node| node.fsync = Some("no".into()), "appendfsync is no"),
        (|node| node.aof = Some(false), "trusts its stale data"),
        (|node| node.has_origin = true, "has had a replica"),
    ];
    for (change, words) in cases {
        let report = |guard| {
            judged(&config(3).restart_guard(guard), 3, |nodes| {
                change(&mut nodes[1].report)
            })
        };
        assert_eq!(
            found(&report(RestartGuard::TrustAof), words).severity,
            Severity::Warning
        );
        assert!(report(RestartGuard::Auto).good, "{words}");
    }
}

#[test]
fn slow_or_skewed_node_does_not_serve() {
    for (trip, ahead, serves) in [(MS, 0, true), (SECOND, 0, false), (MS, 100, false)] {
        let report = judged(&config(3), 3, |nodes| {
            nodes[1].samples = samples(trip, ahead)
        });
        assert_eq!(report.all_serve, serves, "{report}");
    }
}

#[test]
fn healthy_nodes_give_no_findings() {
    let report = judged(&config(5), 5, |_| {});
    assert!(report.good && report.findings.is_empty(), "{report}");
    assert_eq!((report.quorum, report.votes, report.may_fail), (3, 5, 2));
    let node = &report.nodes[0];
    assert_eq!(
        (node.round_trips, node.p50, node.p99),
        (50, Some(MS / 2), Some(MS / 2))
    );
    let clock = node.clock.expect("a clock");
    assert_eq!((clock.offset_ms, clock.offset_doubt_ms), (0.0, 0.3));
    assert_eq!(report.clock_spread, Some(Duration::ZERO));
}

#[test]
fn votes_are_counted_against_the_configured_nodes() {
    let down = |count| {
        move |measurements: &mut [Measurement]| {
            (0..count)
                .for_each(|at| measurements[at] = failed(at + 1, FaultKind::ConnectionRefused));
        }
    };
    let report = judged(&config(5), 5, down(2));
    assert_eq!((report.votes, report.may_fail), (3, 0));
    assert_eq!(
        found(&report, "all of them are needed").severity,
        Severity::Warning
    );
    let report = judged(&config(5), 5, down(3));
    assert_eq!(
        found(&report, "no lock can be had").severity,
        Severity::Critical
    );
    assert!(!report.good);

    let report = judged(&config(4), 4, |_| {});
    assert!(report.good, "an even number is no fault:\n{report}");
    found(&report, "4 nodes tolerate no more failures than 3");
    let report = judged(&config(1), 1, |_| {});
    assert!(
        report.good && report.to_string().starts_with("1 node, quorum 1;"),
        "{report}"
    );
}

#[test]
fn check_shows_cause_and_time_left_of_restart_delay() {
    let left = 50 * SECOND;
    let young = |has_begun| {
        judged(&config(3), 3, |measurements| {
            let why = "it restarted".into();
            let cause = crate::proto::NoVote::MayHaveMissed(crate::proto::Reason::Restarted);
            measurements[1].report.no_vote = Some(crate::proto::PendingVote {
                cause,
                why,
                has_begun,
            });
            measurements[1]
                .report
                .record_state(NodeState::Restarting { left });
        })
    };
    let report = young(true);
    assert_eq!((report.votes, report.nodes[1].votes_in), (2, Some(left)));
    assert_eq!(
        found(&report, "does not count yet: it restarted").severity,
        Severity::Note
    );
    assert!(
        found(&young(false), "it restarted")
            .remedy
            .contains("ask for any lock")
    );
    let all = judged(&config(3), 3, |measurements| {
        let young = |measurement: &mut Measurement| {
            measurement
                .report
                .record_state(NodeState::Restarting { left })
        };
        measurements.iter_mut().for_each(young);
    });
    assert!(
        found(&all, "no lock can be had")
            .remedy
            .starts_with("wait for 50.0 s"),
        "{all}"
    );
}

#[test]
fn check_gives_the_time_until_a_quorum_has_a_vote() {
    let report = judged(&config(5), 5, |measurements| {
        for (measurement, seconds) in measurements.iter_mut().zip([50, 10, 40, 20]) {
            let left = seconds * SECOND;
            measurement
                .report
                .record_state(NodeState::Restarting { left });
        }
    });
    let remedy = &found(&report, "no lock can be had").remedy;
    assert!(remedy.starts_with("wait for 20.0 s"), "{report}");
}

#[test]
fn check_gives_severity_and_remedy_by_fault_kind() {
    let advice = |fault: Fault| {
        let report = judged(&config(3), 3, |measurements| {
            measurements[0] = failed(1, fault)
        });
        let finding = report.findings.iter().find(|it| it.node.is_some());
        let finding = finding.expect("about the node");
        assert_eq!(finding.node.as_deref(), Some("n1:6379"));
        (finding.severity, finding.remedy.clone())
    };
    // The remedy must say that a promoted replica has no vote at first, or an operator may promote all of them at once.
    let (severity, replica) = advice(FaultKind::ReadOnly.into());
    assert_eq!(severity, Severity::Critical);
    assert!(
        replica.contains("REPLICAOF NO ONE")
            && replica.contains("does not count for restart_delay (62s)")
    );
    let (severity, twin) = advice(Fault::new(
        FaultKind::Duplicate,
        "the same server as n2:6379",
    ));
    assert!(
        severity == Severity::Critical && twin.contains("once"),
        "{twin}"
    );
    assert_eq!(advice(FaultKind::Timeout.into()).0, Severity::Warning);
}

#[test]
fn server_limitations_are_reported() {
    let server = |product: &str, version: &str| {
        judged(&config(3), 3, |measurements| {
            measurements[0].report.product = Some(product.into());
            measurements[0].report.version = Some(version.into());
        })
    };
    found(
        &server("Redis", "6.0.16"),
        "Redis 6.0.16 grants locks by a script",
    );
    found(&server("Redis", "5.0.7"), "by a script");
    for (product, version) in [("Redis", "6.2.0"), ("Redis", "10.0.0"), ("Valkey", "9.0.1")] {
        assert!(
            server(product, version).findings.is_empty(),
            "{product} {version}"
        );
    }
    let garnet = server("Garnet", "2.1.0");
    assert!(
        found(&garnet, "transaction mode")
            .remedy
            .contains("--lua-transaction-mode")
    );
}

#[test]
fn eviction_permissions_and_replicas_are_checked() {
    let report = judged(&config(5), 5, |measurements| {
        measurements[0].report.eviction_policy = Some("volatile-ttl".into());
        measurements[0].report.max_memory = Some(1 << 20);
        measurements[1].report.eviction_policy = Some("allkeys-lru".into());
        measurements[2].report.missing_permissions = vec!["+zadd".into(), "~quorumlock:*".into()];
        measurements[3].report.follows = Some("10.0.0.9:6379".into());
        measurements[4].report.cluster = Some(true);
    });
    assert_eq!(found(&report, "volatile-ttl").severity, Severity::Critical);
    assert_eq!(found(&report, "allkeys-lru").severity, Severity::Note);
    let lacking = found(&report, "+zadd ~quorumlock:*");
    assert_eq!(
        (lacking.severity, lacking.node.as_deref()),
        (Severity::Critical, Some("n3:6379"))
    );
    assert_eq!(
        found(&report, "a replica of 10.0.0.9:6379").severity,
        Severity::Critical
    );
    assert_eq!(
        found(&report, "part of a Redis Cluster").severity,
        Severity::Warning
    );
}

/// The user has chosen the risk, and an alert on the check's result must stay quiet while the nodes are healthy.
#[test]
fn restart_guard_off_is_one_note() {
    let off = config(3).restart_guard(RestartGuard::Off);
    for (fsync, risk) in [
        (Some("always"), "without their append-only files"),
        (Some("always"), "reply before they sync"),
        (Some("everysec"), "without their latest writes"),
        (None, "without their latest writes"),
    ] {
        let report = judged(&off, 3, |measurements| {
            for measurement in measurements {
                measurement.report.fsync = fsync.map(str::to_owned);
            }
        });
        found(&report, risk);
        assert!(report.good && report.findings.len() == 1, "{report}");
    }
}

#[test]
fn advice_on_max_ttl_has_one_direction() {
    for (seconds, advice, opposite) in [(10, "raise", "lower"), (60, "lower", "raise")] {
        let config = config(3).max_ttl(Duration::from_secs(seconds));
        let mut report = judged(&config, 3, |measurements| {
            measurements[0].report.aof = Some(false)
        });
        report.add(restarts::cost_note(&config.check().unwrap(), &report.nodes));
        let advises = |verb| report.to_string().contains(&format!("{verb} max_ttl"));
        assert!(advises(advice) && !advises(opposite), "{report}");
    }
}

#[test]
fn check_passes_when_info_command_is_forbidden() {
    let report = judged(&config(3), 3, |measurements| {
        for (index, measurement) in measurements.iter_mut().enumerate() {
            let samples = std::mem::take(&mut measurement.samples);
            *measurement = Measurement::new(format!("n{index}"));
            measurement.report.record_state(NodeState::Ready);
            measurement.samples = samples;
        }
    });
    assert!(report.good && report.votes == 3, "{report}");
    found(&report, "INFO is not allowed on n0, n1, n2");
}

#[test]
fn node_timeout_must_cover_two_round_trips() {
    let slow = |config: &Config, count: usize| {
        judged(config, 3, |measurements| {
            (0..count).for_each(|at| measurements[at].samples = samples(300 * MS, 0));
        })
    };
    let words = "two round trips take up to 600 ms";
    let one = slow(&config(3), 1);
    let finding = found(&one, words);
    assert_eq!(finding.severity, Severity::Warning, "a minority is slow");
    assert!(finding.remedy.contains("node_timeout to 1220ms"), "{one}");
    let two = slow(&config(3), 2);
    assert!(
        two.findings
            .iter()
            .filter(|it| it.node.is_some())
            .all(|it| it.severity == Severity::Critical),
        "{two}"
    );
    let patient = slow(&config(3).node_timeout(1220 * MS), 2);
    assert!(patient.findings.is_empty(), "{patient}");
}

#[test]
fn skewed_clock_is_reported() {
    let apart = |config: &Config, ahead: [i64; 3]| {
        judged(config, 3, |measurements| {
            let both = measurements.iter_mut().zip(ahead);
            both.for_each(|(measurement, ahead)| measurement.samples = samples(MS / 2, ahead));
        })
    };
    assert!(apart(&config(3), [0, 0, -29]).good);
    let report = apart(&config(3), [0, 0, -40]);
    let finding = found(&report, "its clock is 40.0 s behind the others'");
    let place = (finding.severity, finding.node.as_deref());
    assert_eq!(place, (Severity::Warning, Some("n3:6379")));
    let spread = report.clock_spread.expect("three clocks");
    assert!(spread > 39 * SECOND && spread <= 40 * SECOND, "{spread:?}");
    found(
        &apart(&config(3), [0, 40, 0]),
        "40.0 s ahead of the others'",
    );
    assert!(apart(&config(3).max_ttl(90 * SECOND), [0, 0, -40]).good);
    assert!(apart(&config(3).fencing(false), [0, 0, -40]).good);
    // With one of three nodes down, a wrong clock on a second node leaves no quorum, so the finding is critical.
    let report = judged(&config(3), 3, |measurements| {
        measurements[0] = failed(1, FaultKind::Timeout);
        measurements[1].samples = samples(MS / 2, -40);
    });
    assert_eq!(found(&report, "40.0 s behind").severity, Severity::Critical);
}

#[test]
fn own_clock_tells_which_of_two_is_wrong() {
    for (ahead, words, votes) in [(40, "40.0 s ahead", 2), (-40, "40.0 s behind", 1)] {
        let report = judged(&config(3), 3, |measurements| {
            measurements[0].own_offset = 1_795_000_000.0;
            measurements[1].samples = samples(MS / 2, ahead);
            measurements[2] = failed(3, FaultKind::Timeout);
        });
        assert_eq!(found(&report, words).node.as_deref(), Some("n2:6379"));
        assert_eq!(report.votes, votes);
    }
}

#[test]
fn host_clock_gets_a_note_beyond_a_minute() {
    let ahead_by = |seconds: f64| judged(&config(3), 3, |all| all[0].own_offset += seconds);
    for (seconds, words) in [(61.0, "61.0 s ahead of"), (-43_200.0, "12 h behind")] {
        let report = ahead_by(seconds);
        found(&report, &format!("this host's clock is {words} the nodes'"));
        assert!(report.good && report.all_serve, "{report}");
    }
    let without_time = judged(&config(3), 3, |all| {
        let samples = all.iter_mut().flat_map(|node| &mut node.samples);
        samples.for_each(|sample| sample.time = None);
    });
    let one_wrong_node = judged(&config(3), 3, |all| all[0].samples = samples(MS / 2, 3_600));
    for report in [
        ahead_by(59.0),
        ahead_by(-59.0),
        without_time,
        one_wrong_node,
    ] {
        assert!(!report.to_string().contains("this host's"), "{report}");
    }
}

#[test]
fn check_reports_extreme_node_clock_without_panic() {
    let report = judged(&config(3), 3, |measurements| {
        let far = Some(Duration::from_secs(u64::MAX));
        measurements[0]
            .samples
            .iter_mut()
            .for_each(|sample| sample.time = far);
    });
    assert!(!report.good, "{report}");
}

#[test]
fn table_fits_the_terminal_with_long_names() {
    let report = judged(&config(3), 3, |measurements| {
        let node = &mut measurements[0].report;
        node.name = "a-host-with-a-very-long-name.in-a-zone.example.org:12345".into();
        node.version = Some("255.255.255-rc10-nightly".into());
        measurements[0].samples = samples(300 * MS, 3_600);
        measurements[2] = failed(3, Fault::new(FaultKind::ServerError, "what? ".repeat(80)));
    });
    let text = report.to_string();
    for line in text.lines() {
        assert!(line.chars().count() <= 80, "{line}\n{text}");
    }
    assert!(text.contains("org:12345"), "{text}");
}

#[test]
fn plain_check_states_the_cost_of_a_restart_only_for_two_nodes() {
    found(&judged(&config(2), 2, |_| {}), "a restarted node");
    let text = judged(&config(3), 3, |_| {}).to_string();
    assert!(text.ends_with("\nall is well\n"), "{text}");
}
