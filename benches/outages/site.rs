//! The servers and proxies of one case.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use support::{Probe, Proxy, SentinelService, Server, ServerClock, ShardedCluster};
use tempfile::TempDir;

use crate::case::{Case, Fault, Route, Scene, Security};
use crate::haproxy::Haproxy;
use crate::library::{Endpoints, Library};
use crate::network::{Network, run};

/// One self-signed certificate serves as the authority, and for servers and clients.
pub const CERTIFICATE: &str = "certificate.pem";
pub const KEY: &str = "key.pem";

/// The servers' defaults for `down-after-milliseconds` and `cluster-node-timeout`.
const DOWN_AFTER: Duration = Duration::from_secs(30);
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(15);

pub enum Deployment {
    Independent(Vec<Server>),
    Sentinel(Box<SentinelService>),
    Cluster(ShardedCluster),
}

impl Deployment {
    fn start(case: &Case, clocks: &[ServerClock], directory: &Path) -> Self {
        match case.route {
            Route::Sentinel => {
                let service = SentinelService::start(&Server::builder(), DOWN_AFTER);
                service.await_replication();
                Self::Sentinel(Box::new(service))
            }
            Route::Cluster => Self::Cluster(ShardedCluster::start(
                &Server::builder(),
                true,
                CLUSTER_TIMEOUT,
            )),
            Route::Direct | Route::Proxy | Route::Uneven => {
                let count = case.nodes + usize::from(case.fault.needs_replica());
                let servers = Vec::from_iter(
                    (0..count).map(|node| start_server(case, node, clocks.get(node), directory)),
                );
                if let Some(replica) = servers.get(case.nodes) {
                    follow(replica, &servers[0]);
                    // The primary streams its writes only after the replica's first acknowledgement.
                    order(&mut servers[0].probe(), "SET replicated yes");
                    let is_in_sync =
                        || replica.probe().command(&["EXISTS", "replicated"]).int() == Some(1);
                    assert!(
                        support::eventually(Duration::from_secs(20), is_in_sync),
                        "{}",
                        replica.log()
                    );
                }
                Self::Independent(servers)
            }
        }
    }

    /// The primary of each node at the start, and then the replicas.
    pub fn servers(&self) -> &[Server] {
        match self {
            Self::Independent(servers) => servers,
            Self::Sentinel(service) => &service.servers,
            Self::Cluster(cluster) => &cluster.servers,
        }
    }

    /// The ports at which clients reach the first nodes and their witnesses.
    pub fn ports(&self, nodes: usize) -> Vec<u16> {
        match self {
            Self::Sentinel(service) => {
                let sentinels = service.sentinels.iter().map(Server::public_port);
                sentinels.chain([service.announced_port(0)]).collect()
            }
            _ => self.servers()[..nodes]
                .iter()
                .map(Server::public_port)
                .collect(),
        }
    }
}

pub struct Site<'a> {
    pub network: Network,
    pub deployment: Deployment,
    pub proxy: Option<Haproxy>,
    /// The clocks of the faulty nodes, if the fault moves them.
    pub clocks: Vec<ServerClock>,
    detours: Vec<Proxy>,
    case: &'a Case,
    /// Settings for this checkout alone.
    overrides: &'a [(String, String)],
    directory: TempDir,
}

impl<'a> Site<'a> {
    pub fn start(network: Network, case: &'a Case, overrides: &'a [(String, String)]) -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let path = directory.path();
        if case.security != Security::Plain {
            make_certificate(path);
        }
        let mut clocks = Vec::new();
        if case.fault.moves_clocks() {
            clocks.resize_with(case.faulty, ServerClock::default);
        }
        let deployment = Deployment::start(case, &clocks, path);
        let ports = || deployment.ports(case.nodes).into_iter();
        let proxy = (case.route == Route::Proxy).then(|| Haproxy::start(path, ports()));
        let distant = if case.route == Route::Uneven {
            case.nodes - 1
        } else {
            0
        };
        let detours = Proxy::in_front_of_all(ports().take(distant));
        for detour in &detours {
            detour.delay(Duration::from_millis(1));
        }
        Self {
            network,
            deployment,
            proxy,
            clocks,
            detours,
            case,
            overrides,
            directory,
        }
    }

    pub fn endpoints(&self, library: Library) -> Endpoints {
        self.endpoints_at(&library.host(), library)
    }

    pub fn holders_endpoints(&self, library: Library) -> Endpoints {
        if self.case.scene == Scene::CutOff {
            self.endpoints_at(&library.holders_host(), library)
        } else {
            self.endpoints(library)
        }
    }

    /// For the processes that only this checkout has, whose connections must not count against it.
    pub fn uncounted_endpoints(&self) -> Endpoints {
        self.endpoints_at("127.0.0.1", Library::Today)
    }

    fn endpoints_at(&self, host: &str, library: Library) -> Endpoints {
        let has_tls = self.case.security != Security::Plain;
        let scheme = if has_tls { "rediss" } else { "redis" };
        let url = |node: usize| {
            let port = match self.proxy {
                Some(_) => Haproxy::port(node),
                None => self.deployment.servers()[node].public_port(),
            };
            format!("{scheme}://{host}:{port}")
        };
        let mut settings = BTreeMap::new();
        if let Some((name, value)) = self.case.setting.name_and_value() {
            settings.insert(name.to_owned(), value.to_owned());
        }
        if library == Library::Today {
            settings.extend(self.overrides.iter().cloned());
        }
        Endpoints {
            urls: match &self.deployment {
                Deployment::Independent(_) => (0..self.case.nodes).map(url).collect(),
                Deployment::Sentinel(service) => vec![service.url()],
                Deployment::Cluster(cluster) => vec![cluster.url()],
            },
            tls_files: has_tls.then(|| self.directory.path().to_owned()),
            settings,
        }
    }

    /// The same nodes, with the delays of [`Route::Uneven`] if the case has them.
    pub fn distant_endpoints(&self, library: Library) -> Endpoints {
        let mut endpoints = self.endpoints(library);
        for (url, detour) in endpoints.urls.iter_mut().zip(&self.detours) {
            *url = detour.url();
        }
        endpoints
    }
}

/// Sends a command that must succeed.
pub fn order(probe: &mut Probe, command: &str) {
    let reply = probe.command(&Vec::from_iter(command.split(' ')));
    assert_eq!(reply.error(), None, "{command}");
}

pub fn follow(replica: &Server, primary: &Server) {
    order(
        &mut replica.probe(),
        &format!("REPLICAOF 127.0.0.1 {}", primary.public_port()),
    );
}

fn start_server(case: &Case, node: usize, clock: Option<&ServerClock>, directory: &Path) -> Server {
    let mut builder = Server::builder()
        .port(7101 + node as u16)
        .aof(case.fault.needs_aof())
        .args("--bind 0.0.0.0 --appendfsync no --repl-diskless-sync-delay 0".split(' '));
    if let Some(clock) = clock {
        builder = clock.of(builder);
    }
    if case.security != Security::Plain {
        builder = builder.tls();
        for (option, file) in [
            ("--tls-ca-cert-file", CERTIFICATE),
            ("--tls-cert-file", CERTIFICATE),
            ("--tls-key-file", KEY),
            ("--tls-client-cert-file", CERTIFICATE),
            ("--tls-client-key-file", KEY),
        ] {
            builder = builder.args([option]).args([directory.join(file)]);
        }
    }
    builder = match case.security {
        Security::Plain => builder,
        Security::Tls => builder.args(["--tls-auth-clients", "no"]),
        Security::Mutual => builder.args(["--tls-session-caching", "no"]),
    };
    if case.fault != Fault::Loading {
        return builder.start();
    }
    // These keys take 40 s to load unless the delay is lifted, and the server answers its clients after each.
    let slow =
        "--key-load-delay 10000 --loading-process-events-interval-bytes 1024 --rdbcompression no";
    let server = builder.args(slow.split(' ')).start();
    let fill = "for i = 1, 4000 do redis.call('SETRANGE', 'filler' .. i, 1024, 'x') end";
    assert_eq!(server.probe().command(&["EVAL", fill, "0"]).error(), None);
    server
}

fn make_certificate(directory: &Path) {
    let hosts = Library::ALL
        .map(|library| format!("IP:{},IP:{}", library.host(), library.holders_host()))
        .join(",");
    let arguments = format!(
        "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=outages -keyout {KEY} \
         -out {CERTIFICATE} -addext basicConstraints=critical,CA:FALSE -addext subjectAltName={hosts}"
    );
    run(Command::new("openssl")
        .args(arguments.split(' '))
        .current_dir(directory));
}
