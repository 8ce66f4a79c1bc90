//! Runs one case in this process: all libraries meet the same fault on the same servers.

use std::sync::{Barrier, OnceLock};
use std::thread;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::case::Case;
use crate::inject::inject;
use crate::library::{Library, Released, Today};
use crate::network::Network;
use crate::peer::Rslock;
use crate::rules::{Breaches, PROMPT, Timeline, judge};
use crate::score::Score;
use crate::site::Site;
use crate::starvation;
use crate::workload::{self, Cues};

/// A server that waits for a CPU for longer than `node_timeout` is a fault that the case did not ask for.
const STARVED: f64 = 0.5;

#[derive(Deserialize, Serialize)]
pub struct Verdict {
    /// The fault's measured length.
    pub seconds: f64,
    /// In the order of [`Library::ALL`].
    pub scores: [Score; 3],
    pub breaches: Breaches,
    pub released_breaches: Breaches,
    /// The sign that the machine was too busy, if there is one.
    pub disturbance: Option<String>,
    /// Every call of this checkout.
    pub calls: Vec<String>,
}

pub fn run(case: &Case) -> Verdict {
    let site = Site::start(Network::isolate(), case);
    let cues = Cues {
        connected: Barrier::new(Library::ALL.len() + 1),
        timeline: OnceLock::new(),
    };
    let (timeline, histories, starved) = thread::scope(|scope| {
        let threads = [
            scope.spawn(|| workload::run::<Today>(&site, &cues)),
            scope.spawn(|| workload::run::<Released>(&site, &cues)),
            scope.spawn(|| workload::run::<Rslock>(&site, &cues)),
        ];
        cues.connected.wait();
        let servers = site.servers.iter().chain(&site.replica);
        let watchers: Vec<_> = servers
            .map(|server| scope.spawn(|| starvation::watch(|| server.pid(), &cues.timeline)))
            .collect();
        thread::sleep(Duration::from_secs_f64(case.lead_in));
        let timeline = Timeline::new(case, inject(&site, case));
        let timeline = cues.timeline.get_or_init(|| timeline);
        (
            timeline,
            threads.map(|thread| thread.join().expect("a panic ends the process")),
            watchers
                .into_iter()
                .flat_map(|watcher| watcher.join())
                .fold(0.0, f64::max),
        )
    });
    let scores = Library::ALL.map(|library| {
        Score::new(
            case,
            timeline,
            &histories[library as usize],
            site.network.connections(library),
        )
    });

    let [today, released, _] = &histories;
    let mut breaches = judge(case, timeline, today);
    let mut worse = scores[0].worse_than(&scores[1]);
    worse.extend(scores[0].excess_connections(&scores[1], case));
    if !worse.is_empty() {
        breaches.insert("rule 5, worse than the release".to_owned(), worse);
    }
    let lag = histories
        .iter()
        .map(|history| history.lag)
        .fold(0.0, f64::max);
    let disturbance = if lag > PROMPT {
        Some(format!("a timer was {lag:.2} s late"))
    } else if starved > STARVED {
        Some(format!("a server waited {starved:.2} s for a CPU"))
    } else if timeline.length() > case.seconds + PROMPT {
        Some("the repair came late".to_owned())
    } else {
        None
    };
    Verdict {
        seconds: timeline.length(),
        scores,
        breaches,
        released_breaches: judge(case, timeline, released),
        disturbance,
        calls: today
            .calls
            .iter()
            .map(|call| timeline.describe(call))
            .collect(),
    }
}
