//! Runs one case in this process: all libraries meet the same fault on the same servers.

use std::sync::{Barrier, OnceLock};
use std::thread;

use serde::{Deserialize, Serialize};

use crate::case::{Case, Fault, Scene};
use crate::history::{History, now, time_until};
use crate::inject::inject;
use crate::jobs::Jobs;
use crate::library::{Library, Released, Today};
use crate::load::{Load, Meter};
use crate::network::Network;
use crate::paused::Paused;
use crate::peer::Rslock;
use crate::rules::{Breaches, PROMPT, Timeline, judge};
use crate::score::Score;
use crate::site::Site;
use crate::starvation;
use crate::workload::{self, Cues};

/// A server that waits for a CPU for longer than `node_timeout` is a fault that the case did not ask for.
const STARVED: f64 = 0.5;
const WORSE: &str = "rule 5, worse than the release";

#[derive(Default, Deserialize, Serialize)]
pub struct Verdict {
    /// The fault's measured length.
    pub seconds: f64,
    /// In the order of [`Library::ALL`].
    pub scores: [Option<Score>; 3],
    pub breaches: Breaches,
    pub released_breaches: Breaches,
    /// The sign that the machine was too busy, if there is one.
    pub disturbance: Option<String>,
    /// Every call of this checkout.
    pub calls: Vec<String>,
}

impl Verdict {
    /// A busy machine adds a fault that the case did not ask for, whether or not a rule was broken. But no load excuses
    /// a second holder. Jitter alone can separate two versions in one run, so being worse than the release must repeat.
    pub fn is_final(&self) -> bool {
        let is_unsafe = self.breaches.keys().any(|rule| rule.starts_with("rule 0"));
        is_unsafe || self.disturbance.is_none() && self.breaches.keys().ne([WORSE])
    }

    /// Takes over the second holders of the run that this one replaces, if it had more.
    pub fn keep_second_holders(&mut self, earlier: &Self) {
        for (score, earlier) in self
            .scores
            .iter_mut()
            .flatten()
            .zip(earlier.scores.iter().flatten())
        {
            score.second_holders = score.second_holders.max(earlier.second_holders);
        }
    }

    fn report(&mut self, rule: &str, evidence: String) {
        self.breaches
            .entry(rule.to_owned())
            .or_default()
            .push(evidence);
    }
}

/// All that was observed in a case.
struct Record {
    timeline: Timeline,
    /// In the order of the case's libraries.
    histories: Vec<History>,
    /// The rules that the jobs or the paused holder have broken, with the evidence.
    breaches: Vec<(String, String)>,
    load: Load,
    /// The most seconds for which a server waited for a CPU within one second.
    starved: f64,
}

pub fn run(case: &Case, overrides: &[(String, String)]) -> Verdict {
    let site = Site::start(Network::isolate(), case, overrides);
    let record = observe(&site, case);
    let timeline = &record.timeline;
    let mut verdict = Verdict {
        seconds: timeline.length(),
        disturbance: disturbance(case, &record),
        ..Verdict::default()
    };
    for (&library, history) in case.libraries.iter().zip(&record.histories) {
        let connections = site.network.connections(library);
        verdict.scores[library as usize] = Some(Score {
            load: record.load,
            ..Score::new(case, timeline, library, history, connections)
        });
        match library {
            Library::Today => {
                verdict.breaches = judge(case, timeline, history);
                verdict.calls = history
                    .calls
                    .iter()
                    .map(|call| timeline.describe(call))
                    .collect();
            }
            Library::Released => verdict.released_breaches = judge(case, timeline, history),
            Library::Rslock => {}
        }
    }
    for (rule, evidence) in record.breaches {
        verdict.report(&rule, evidence);
    }
    if let [Some(today), Some(released), _] = verdict.scores {
        let connections = today.excess_connections(&released, case);
        for figure in today
            .regressions(&released, case)
            .into_iter()
            .chain(connections)
        {
            verdict.report(WORSE, figure);
        }
    }
    verdict
}

fn observe(site: &Site, case: &Case) -> Record {
    let cues = &Cues {
        connected: Barrier::new(case.libraries.len() + 1),
        timeline: OnceLock::new(),
    };
    thread::scope(|scope| {
        let workloads = Vec::from_iter(case.libraries.iter().map(|library| {
            scope.spawn(move || match library {
                Library::Today => workload::run::<Today>(site, cues),
                Library::Released => workload::run::<Released>(site, cues),
                Library::Rslock => workload::run::<Rslock>(site, cues),
            })
        }));
        cues.connected.wait();
        let begin = now() + case.lead_in;
        let watchers = Vec::from_iter(
            site.deployment
                .servers()
                .iter()
                .map(|server| scope.spawn(|| starvation::watch(|| server.pid(), &cues.timeline))),
        );
        let mut jobs = (case.scene == Scene::Jobs).then(|| Jobs::start(site.uncounted_endpoints()));
        let paused =
            (case.scene == Scene::Paused).then(|| Paused::start(site.uncounted_endpoints()));
        thread::sleep(time_until(begin));

        let is_metered = case.fault == Fault::Healthy && case.libraries.len() == 1;
        let meter = is_metered.then(|| Meter::start(&site.deployment.servers()[0]));
        if let Some(paused) = &paused {
            paused.on_fault();
        }
        let fault = thread::scope(|scope| {
            if let Some(jobs) = &mut jobs {
                scope.spawn(|| jobs.on_fault(case));
            }
            inject(site, case)
        });
        let load = meter.map(Meter::stop).unwrap_or_default();
        let timeline = cues.timeline.get_or_init(|| Timeline::new(case, fault));
        let breaches = [
            jobs.map(|jobs| jobs.judge(case, timeline)),
            paused.map(|paused| paused.judge(timeline)),
        ];
        Record {
            timeline: timeline.clone(),
            histories: workloads
                .into_iter()
                .map(|thread| thread.join().expect("a panic ends the process"))
                .collect(),
            breaches: breaches.into_iter().flatten().flatten().collect(),
            load,
            starved: watchers
                .into_iter()
                .flat_map(|watcher| watcher.join())
                .fold(0.0, f64::max),
        }
    })
}

fn disturbance(case: &Case, record: &Record) -> Option<String> {
    let lag = record
        .histories
        .iter()
        .map(|history| history.lag)
        .fold(0.0, f64::max);
    let is_timed = !(case.route.has_witnesses() && case.fault == Fault::Switchover);
    if lag > PROMPT {
        Some(format!("a timer was {lag:.2} s late"))
    } else if record.starved > STARVED {
        Some(format!("a server waited {:.2} s for a CPU", record.starved))
    } else if is_timed && record.timeline.length() > case.seconds + PROMPT {
        Some("the repair came late".to_owned())
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Verdict {
        pub fn with_second_holders(second_holders: usize) -> Self {
            let score = Score {
                second_holders,
                ..Score::default()
            };
            Self {
                scores: [Some(score), None, None],
                ..Self::default()
            }
        }
    }

    #[test]
    fn only_a_comparison_is_repeated_on_a_quiet_machine() {
        let mut verdict = Verdict::default();
        assert!(verdict.is_final());
        verdict.report(WORSE, String::new());
        assert!(!verdict.is_final());
        verdict.report("rule 3, a failed call", String::new());
        assert!(verdict.is_final());
    }

    #[test]
    fn busy_machine_discards_no_second_holder() {
        let mut busy = Verdict::with_second_holders(2);
        busy.disturbance = Some(String::new());
        busy.report("rule 3, a failed call", String::new());
        assert!(!busy.is_final());

        let mut repeated = Verdict::with_second_holders(0);
        repeated.keep_second_holders(&busy);
        assert_eq!(repeated.scores[0].unwrap().second_holders, 2);

        busy.report("rule 0, a second holder", String::new());
        assert!(busy.is_final());
    }
}
