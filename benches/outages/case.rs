//! The cases: a set-up, a fault, the nodes that it hits, and its length.

use std::ops::RangeInclusive;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::library::Library;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Route {
    Direct,
    /// Through HAProxy, which accepts at once and waits 10 s for its server, as a sidecar does.
    Proxy,
    /// Direct, but every second rival is 2 ms away from all nodes except the last.
    Uneven,
    /// One node: a primary with a replica and three sentinels. Lost packets include those of the sentinels.
    Sentinel,
    /// Three nodes: the shards of a cluster, each with a replica.
    Cluster,
}

impl Route {
    pub fn has_witnesses(self) -> bool {
        matches!(self, Self::Sentinel | Self::Cluster)
    }
}

/// How both versions of quorumlock differ from the defaults.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Setting {
    Default,
    MaxTtl,
    TrustAof,
    Off,
}

impl Setting {
    pub fn name_and_value(self) -> Option<(&'static str, &'static str)> {
        match self {
            Self::Default => None,
            Self::MaxTtl => Some(("max_ttl", "10s")),
            Self::TrustAof => Some(("restart_guard", "trust-aof")),
            Self::Off => Some(("restart_guard", "off")),
        }
    }
}

/// What happens to clients when the fault begins.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Scene {
    Default,
    /// The holders reach no server again, and so cannot restore their keys before another client asks.
    CutOff,
    /// See [`crate::paused`].
    Paused,
    /// See [`crate::jobs`].
    Jobs,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Security {
    Plain,
    Tls,
    /// Client certificates and `tls-session-caching no`, with which Redis aborts a resumed handshake.
    Mutual,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Fault {
    Healthy,
    /// All packets to and from the server are lost. A proxy goes on accepting connections and bytes.
    Loss,
    LostRequests,
    LostReplies,
    /// All packets between the clients and the proxy are lost.
    LostProxy,
    /// SIGSTOP.
    Hang,
    /// The server closes all connections, and accepts new ones at once.
    Disconnect,
    /// The server is killed, and comes back with its append-only file.
    Restart,
    /// The server is killed, and comes back without data.
    Wipe,
    /// A restart at another address behind the proxy. The old address stays silent.
    Move,
    /// The server closes all connections, and has no room for new ones.
    MaxClients,
    /// The server restarts from a fresh snapshot, and answers `LOADING`.
    Loading,
    /// The primary is killed. At the end its replica is promoted, and the address follows.
    Failover,
    /// Primary and replica swap their roles. The address follows at the end. Sentinel and Cluster take as long as they need.
    Switchover,
    /// The replica is promoted, and the old primary stays writable. The address follows at the end.
    LateAddress,
    /// The servers' clocks step forward together by 100 ms, as when their virtual machine was paused.
    SmallStep,
    /// They step by 2 s, which is the most that a lease must survive.
    LargeStep,
    /// One clock after the other steps forward by 400 ms, as when each server has a time daemon of its own.
    StepsInTurn,
    /// The servers' clocks run 5 % fast.
    Drift,
}

impl Fault {
    pub fn moves_clocks(self) -> bool {
        matches!(
            self,
            Self::SmallStep | Self::LargeStep | Self::StepsInTurn | Self::Drift
        )
    }

    pub fn needs_replica(self) -> bool {
        matches!(self, Self::Failover | Self::Switchover | Self::LateAddress)
    }

    pub fn needs_aof(self) -> bool {
        matches!(self, Self::Restart | Self::Move)
    }

    pub fn restarts(self) -> bool {
        matches!(
            self,
            Self::Restart | Self::Wipe | Self::Move | Self::Loading
        )
    }

    /// Behind a late address, the keys expire on the new primary.
    pub fn loses_data(self) -> bool {
        matches!(self, Self::Wipe | Self::LateAddress)
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Length {
    Instant,
    Blip,
    Short,
    /// Long enough for the witnesses' answers to lapse, so that clients give up their connections.
    Lapse,
    /// Just within the outage that a holder must survive.
    Edge,
    /// The outage that the README's program must survive. Each holder does what that program does.
    Readme,
    Medium,
    /// Longer than a lease.
    Long,
    /// Long enough to count a healthy client's probes.
    Minute,
}

impl Length {
    fn seconds(self) -> RangeInclusive<f64> {
        match self {
            Self::Instant => 0.0..=0.0,
            Self::Blip => 0.2..=1.5,
            Self::Short => 1.5..=4.5,
            Self::Lapse => 3.0..=4.5,
            Self::Edge => 4.5..=5.3,
            Self::Readme => 5.0..=5.0,
            Self::Medium => 5.5..=12.0,
            Self::Long => 12.0..=30.0,
            Self::Minute => 60.0..=60.0,
        }
    }
}

#[derive(Clone, Debug)]
pub struct Case {
    pub name: String,
    pub seed: u64,
    pub libraries: Vec<Library>,
    pub fault: Fault,
    /// The fault hits this many of the first nodes.
    pub faulty: usize,
    pub nodes: usize,
    pub route: Route,
    pub security: Security,
    pub setting: Setting,
    pub scene: Scene,
    /// The seconds before the fault. They vary, so that it meets the clients at another point of their cycles.
    pub lead_in: f64,
    pub seconds: f64,
}

/// The fault, how many of how many nodes it hits, the set-up, and the fault's length.
type Outline = (Fault, usize, usize, Route, Security, Length);

impl Case {
    fn new(outline: Outline, setting: Setting, scene: Scene, seed: u64, rng: &mut StdRng) -> Self {
        let (fault, faulty, nodes, route, security, length) = outline;
        let name = format!(
            "{fault:?}-{faulty}of{nodes}-{route:?}-{security:?}-{length:?}-{setting:?}-{scene:?}"
        );
        let mut libraries = Vec::from(Library::ALL);
        libraries.retain(|library| *library != Library::Rslock || !route.has_witnesses());
        Self {
            name: name.replace("-Default", "").to_lowercase(),
            seed,
            libraries,
            fault,
            faulty,
            nodes,
            route,
            security,
            setting,
            scene,
            lead_in: rng.random_range(4.0..5.0),
            seconds: rng.random_range(length.seconds()),
        }
    }

    /// Whether a majority stops serving. A server whose clock moves goes on serving.
    pub fn stops_majority(&self) -> bool {
        self.faulty > self.nodes / 2 && !self.fault.moves_clocks()
    }

    /// Whether a single address is all that a client knows, so that the restart guard waits only for one TTL.
    pub fn has_one_address(&self) -> bool {
        self.nodes == 1 && !self.route.has_witnesses()
    }

    /// The seconds from the repair until a majority has votes: the restart guard's wait, and one second because a
    /// server reports its uptime in whole seconds.
    pub fn wait_for_votes(&self) -> f64 {
        let is_replaced = self.fault.restarts() || self.fault.needs_replica();
        match self.setting {
            _ if !is_replaced || !self.stops_majority() => 0.0,
            Setting::Off => 0.0,
            Setting::TrustAof if self.fault.needs_aof() => 0.0,
            _ if self.has_one_address() => 12.1,
            Setting::MaxTtl => 13.0,
            Setting::Default | Setting::TrustAof => 63.0,
        }
    }
}

/// The scorecard. New cases go last, so that a seed keeps its draws for the others.
pub fn all(seed: u64) -> Vec<Case> {
    use Setting::{MaxTtl, TrustAof};
    use {Fault::*, Length::*, Route::*, Security::*};

    let table = [
        (Healthy, 0, 3, Direct, Plain, Minute),
        // A minority.
        (Loss, 1, 3, Direct, Plain, Long),
        (Loss, 2, 5, Proxy, Tls, Short),
        (LostRequests, 1, 3, Proxy, Plain, Medium),
        (LostReplies, 2, 5, Direct, Plain, Short),
        (Hang, 1, 3, Uneven, Plain, Short),
        (Hang, 2, 5, Direct, Tls, Medium),
        (Restart, 1, 3, Uneven, Plain, Blip),
        (Restart, 2, 5, Proxy, Tls, Short),
        (Wipe, 2, 5, Uneven, Plain, Short),
        (Move, 1, 3, Proxy, Tls, Medium),
        (MaxClients, 2, 5, Proxy, Plain, Medium),
        (Loading, 1, 3, Direct, Tls, Medium),
        // A majority, for a time that holders must survive.
        (Loss, 5, 5, Direct, Plain, Readme),
        (Loss, 3, 3, Direct, Plain, Short),
        (Loss, 1, 1, Direct, Tls, Edge),
        (Loss, 2, 3, Proxy, Plain, Edge),
        (Loss, 3, 5, Direct, Tls, Blip),
        (LostRequests, 1, 1, Proxy, Tls, Short),
        (LostRequests, 3, 5, Direct, Plain, Short),
        (LostReplies, 2, 3, Direct, Tls, Edge),
        (LostReplies, 1, 1, Proxy, Plain, Blip),
        (LostProxy, 3, 3, Proxy, Tls, Short),
        (Hang, 1, 1, Direct, Plain, Edge),
        (Hang, 2, 3, Proxy, Tls, Edge),
        (Disconnect, 1, 1, Direct, Mutual, Instant),
        (Restart, 1, 1, Proxy, Tls, Edge),
        (Restart, 2, 3, Direct, Plain, Short),
        (Move, 1, 1, Proxy, Plain, Edge),
        (Move, 2, 3, Proxy, Tls, Edge),
        (MaxClients, 2, 3, Direct, Tls, Edge),
        (Loading, 1, 1, Proxy, Plain, Edge),
        (Failover, 1, 1, Proxy, Tls, Edge),
        (Switchover, 1, 1, Proxy, Plain, Short),
        // A majority, for longer or with a loss of data.
        (Loss, 2, 3, Direct, Tls, Long),
        (Loss, 1, 1, Proxy, Plain, Long),
        (Hang, 3, 5, Direct, Plain, Long),
        (Move, 1, 1, Proxy, Tls, Long),
        (MaxClients, 1, 1, Direct, Plain, Long),
        (Loading, 1, 1, Direct, Tls, Medium),
        (Wipe, 1, 1, Direct, Tls, Blip),
        (Wipe, 2, 3, Proxy, Plain, Blip),
        (LateAddress, 1, 1, Proxy, Plain, Long),
    ];
    let scenes = [
        ((Wipe, 2, 3, Direct, Plain, Blip), Scene::CutOff),
        ((Wipe, 1, 3, Direct, Plain, Blip), Scene::Paused),
        ((Wipe, 1, 1, Direct, Plain, Blip), Scene::Paused),
        ((Hang, 2, 3, Direct, Plain, Readme), Scene::Jobs),
        ((Loss, 2, 3, Direct, Plain, Short), Scene::Jobs),
        ((LostRequests, 1, 1, Sentinel, Plain, Lapse), Scene::Jobs),
        ((Hang, 1, 1, Sentinel, Plain, Edge), Scene::Default),
        ((Switchover, 1, 1, Sentinel, Plain, Instant), Scene::Default),
        ((Loss, 3, 3, Cluster, Plain, Lapse), Scene::Jobs),
        ((Hang, 1, 3, Cluster, Plain, Short), Scene::Default),
        ((Switchover, 1, 3, Cluster, Plain, Instant), Scene::Default),
    ];
    let tuned = [
        ((Wipe, 3, 5, Proxy, Tls, Blip), MaxTtl, Scene::CutOff),
        (
            (Restart, 3, 3, Direct, Tls, Short),
            TrustAof,
            Scene::Default,
        ),
        (
            (Restart, 2, 3, Direct, Plain, Blip),
            TrustAof,
            Scene::CutOff,
        ),
        ((Wipe, 2, 3, Direct, Plain, Blip), TrustAof, Scene::CutOff),
    ];
    let clocks = [
        ((SmallStep, 5, 5, Direct, Plain, Instant), Scene::Jobs),
        ((LargeStep, 3, 3, Direct, Plain, Instant), Scene::Jobs),
        ((LargeStep, 1, 1, Direct, Plain, Instant), Scene::Default),
        ((StepsInTurn, 5, 5, Direct, Plain, Long), Scene::Default),
        ((Drift, 3, 3, Direct, Plain, Long), Scene::Jobs),
    ];
    // The last extension of a job that has ended arrives after the repair, and must not renew its lock.
    let late_extension = ((LostRequests, 3, 3, Direct, Plain, Readme), Scene::Jobs);
    let untuned = |(outline, scene)| (outline, Setting::Default, scene);
    let mut rng = StdRng::seed_from_u64(seed);
    table
        .into_iter()
        .map(|outline| (outline, Scene::Default))
        .chain(scenes)
        .map(untuned)
        .chain(tuned)
        .chain(clocks.map(untuned))
        .chain([untuned(late_extension)])
        .map(|(outline, setting, scene)| Case::new(outline, setting, scene, seed, &mut rng))
        .collect()
}

pub const RESTART_VARIANTS: [(&str, Library, Setting); 5] = [
    ("default", Library::Today, Setting::Default),
    ("`max_ttl = \"10s\"`", Library::Today, Setting::MaxTtl),
    ("`\"trust-aof\"`", Library::Today, Setting::TrustAof),
    ("`\"off\"`", Library::Today, Setting::Off),
    ("rslock", Library::Rslock, Setting::Default),
];

/// The price of a restart. All variants get the same draws, and servers of their own, whose work is then theirs alone.
pub fn restarts(seed: u64) -> Vec<Case> {
    use {Fault::*, Length::*, Route::*, Security::*};

    let mut cases = Vec::new();
    for (_, library, setting) in RESTART_VARIANTS {
        for (outline, scene) in [
            ((Healthy, 0, 3, Direct, Plain, Minute), Scene::Default),
            ((Restart, 2, 3, Direct, Plain, Blip), Scene::CutOff),
            ((Wipe, 2, 3, Direct, Plain, Blip), Scene::CutOff),
        ] {
            let mut case = Case::new(
                outline,
                setting,
                scene,
                seed,
                &mut StdRng::seed_from_u64(seed),
            );
            case.name = format!("{}-{}", library.name(), case.name);
            case.libraries = vec![library];
            cases.push(case);
        }
    }
    cases
}
