//! The set-ups of the matrix, with methods to fail over or crash their servers.

use std::time::Duration;

use support::helpers::MS;
use support::{Proxy, SentinelService, Server, ServerBuilder, ShardedCluster, replicate};

/// A failure-detection timeout so long that a failover happens only when an event triggers it.
const NEVER: Duration = Duration::from_secs(600);

/// How long a crashed primary is silent before it is replaced.
const DOWN_AFTER: Duration = Duration::from_secs(1);

/// The cluster slot whose primary is the target of the events.
const SLOT: u16 = ShardedCluster::SLOTS[0];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Setup {
    OneServer,
    ThreeServers,
    FiveServers,
    /// A primary and a replica behind one proxy address. When the proxy switches to the replica, open connections stay
    /// with the old primary.
    OneAddress,
    /// A primary, a replica and three sentinels.
    Sentinel,
    /// A cluster of one primary and two replicas.
    OneShard,
    /// A cluster of three primaries with a replica each.
    ThreeShards,
}

impl Setup {
    pub(super) const ALL: [Setup; 7] = [
        Setup::OneServer,
        Setup::ThreeServers,
        Setup::FiveServers,
        Setup::OneAddress,
        Setup::Sentinel,
        Setup::OneShard,
        Setup::ThreeShards,
    ];
}

/// The running servers of a set-up. The first server is a primary, and is the target of the events.
#[expect(clippy::large_enum_variant, reason = "each case has one")]
pub(super) enum Deployment {
    Independent(Vec<Server>),
    /// Independent servers, each with a proxy as its address.
    Proxied(Vec<Server>, Vec<Proxy>),
    OneAddress([Server; 2], Proxy),
    Sentinel(Box<SentinelService>),
    /// A Redis Cluster. If there is a proxy, it is the only address in the clients' URL.
    Cluster(ShardedCluster, Option<Proxy>),
}

impl Deployment {
    pub(super) fn start(setup: Setup, server: &ServerBuilder) -> Self {
        let server = &server.clone().untouched();
        let independent =
            |count| Deployment::Independent((0..count).map(|_| server.clone().start()).collect());
        match setup {
            Setup::OneServer => independent(1),
            Setup::ThreeServers => independent(3),
            Setup::FiveServers => independent(5),
            Setup::OneAddress => {
                let server = server.clone().args(["--repl-diskless-sync-delay", "0"]);
                let servers = [(); 2].map(|()| server.clone().start());
                replicate(&servers[1], servers[0].port());
                let address = Proxy::in_front_of(servers[0].port());
                Deployment::OneAddress(servers, address)
            }
            Setup::Sentinel => {
                let service = SentinelService::start(server, NEVER);
                service.await_healthy();
                Deployment::Sentinel(Box::new(service))
            }
            Setup::OneShard => Deployment::Cluster(ShardedCluster::one_shard(server, NEVER), None),
            Setup::ThreeShards => {
                Deployment::Cluster(ShardedCluster::start(server, true, NEVER), None)
            }
        }
    }

    pub(super) fn urls(&self) -> Vec<String> {
        match self {
            Deployment::Independent(servers) => servers.iter().map(Server::url).collect(),
            Deployment::Proxied(_, addresses) => addresses.iter().map(Proxy::url).collect(),
            Deployment::OneAddress(_, address) => vec![address.url()],
            Deployment::Sentinel(service) => vec![service.url()],
            Deployment::Cluster(cluster, None) => vec![cluster.url()],
            Deployment::Cluster(_, Some(endpoint)) => {
                vec![endpoint.url().replace("redis:", "redis+cluster:")]
            }
        }
    }

    pub(super) fn servers(&self) -> &[Server] {
        match self {
            Deployment::Independent(servers) | Deployment::Proxied(servers, _) => servers,
            Deployment::OneAddress(servers, _) => servers,
            Deployment::Sentinel(service) => &service.servers,
            Deployment::Cluster(cluster, _) => &cluster.servers,
        }
    }

    pub(super) fn primary(&self) -> &Server {
        &self.servers()[0]
    }

    /// The servers that were started as primaries.
    pub(super) fn primaries(&self) -> &[Server] {
        match self {
            Deployment::Independent(servers) | Deployment::Proxied(servers, _) => servers,
            Deployment::OneAddress(..) | Deployment::Sentinel(_) => &self.servers()[..1],
            Deployment::Cluster(cluster, _) => &cluster.servers[..cluster.shards()],
        }
    }

    /// The primaries that the witnesses name now, if the set-up has witnesses.
    pub(super) fn present_primaries(&self) -> Vec<&Server> {
        match self {
            Deployment::Sentinel(service) => vec![&service.servers[service.named_by(1)]],
            Deployment::Cluster(cluster, _) => {
                let owner = |&slot| &cluster.servers[cluster.owner(slot).expect("an owner")];
                let slots = &ShardedCluster::SLOTS[..cluster.shards()];
                slots.iter().map(owner).collect()
            }
            _ => self.primaries().iter().collect(),
        }
    }

    /// The replica that takes over from the first server.
    pub(super) fn replica(&self) -> &Server {
        match self {
            Deployment::Independent(_) | Deployment::Proxied(..) => {
                panic!("independent servers have no replica")
            }
            Deployment::Cluster(cluster, _) => &cluster.servers[cluster.replica_of(0)],
            _ => &self.servers()[1],
        }
    }

    /// The proxy that is the clients' only address.
    pub(super) fn address(&self) -> &Proxy {
        match self {
            Deployment::OneAddress(_, proxy) | Deployment::Cluster(_, Some(proxy)) => proxy,
            _ => panic!("clients reach these servers directly"),
        }
    }

    /// The proxies in front of independent servers.
    pub(super) fn addresses(&self) -> &[Proxy] {
        match self {
            Deployment::Proxied(_, addresses) => addresses,
            _ => panic!("these servers have no proxy each"),
        }
    }

    /// A planned failover that loses nothing. Except in a cluster, the old primary goes on accepting writes.
    pub(super) fn fail_over(&self) {
        match self {
            Deployment::Sentinel(service) => service.fail_over(),
            Deployment::Cluster(cluster, _) => cluster.fail_over(SLOT),
            _ => self.promote_behind_address(),
        }
    }

    /// Fails over the shards that [`Deployment::fail_over`] leaves alone, as a rolling upgrade of a cluster does.
    pub(super) fn fail_over_other_shards(&self) {
        if let Deployment::Cluster(cluster, _) = self {
            for &slot in &ShardedCluster::SLOTS[1..cluster.shards()] {
                cluster.await_healthy();
                cluster.fail_over(slot);
            }
        }
    }

    /// Kills the first server permanently, and returns when its replica, if it has one, has taken over.
    pub(super) fn crash(&self) {
        match self {
            Deployment::Independent(servers) => servers[0].kill(),
            Deployment::Sentinel(service) => service.crash_primary(DOWN_AFTER),
            Deployment::Cluster(cluster, _) if cluster.shards() > 1 => {
                self.primary().kill();
                cluster.set_node_timeout(DOWN_AFTER + 500 * MS);
                cluster.await_new_owner(SLOT, 0);
                cluster.set_node_timeout(NEVER);
            }
            _ => self.force_failover(),
        }
    }

    /// Kills the first server and promotes its replica by command, whether or not the replica is in sync. A cluster
    /// with one shard can fail over only in this way, because no other primary is left to elect the replica.
    pub(super) fn force_failover(&self) {
        self.primary().kill();
        match self {
            Deployment::Sentinel(service) => service.fail_over_from(0),
            Deployment::Cluster(cluster, _) => {
                command(self.replica(), "CLUSTER FAILOVER TAKEOVER");
                cluster.await_new_owner(SLOT, 0);
            }
            _ => self.promote_behind_address(),
        }
    }

    fn promote_behind_address(&self) {
        command(self.replica(), "REPLICAOF NO ONE");
        self.address().lead_to(self.replica().port());
    }
}

/// Runs a command that must succeed.
#[track_caller]
pub(super) fn command(server: &Server, line: &str) {
    let words: Vec<_> = line.split(' ').collect();
    assert_eq!(
        server.patient_probe().command(&words).error(),
        None,
        "{line}"
    );
}
