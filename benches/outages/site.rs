//! The servers and proxies of one case.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use support::{Probe, Proxy, Server};
use tempfile::TempDir;

use crate::case::{Case, Fault, Route, Security};
use crate::haproxy::Haproxy;
use crate::library::{Endpoints, Library};
use crate::network::{Network, run};

/// One self-signed certificate serves as the authority, and for servers and clients.
pub const CERTIFICATE: &str = "certificate.pem";
pub const KEY: &str = "key.pem";

pub struct Site {
    pub network: Network,
    pub servers: Vec<Server>,
    pub replica: Option<Server>,
    pub proxy: Option<Haproxy>,
    detours: Vec<Proxy>,
    security: Security,
    directory: TempDir,
}

impl Site {
    pub fn start(network: Network, case: &Case) -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let path = directory.path();
        if case.security != Security::Plain {
            make_certificate(path);
        }
        let servers: Vec<_> = (0..case.nodes)
            .map(|node| start_server(case, node, path))
            .collect();
        let replica = case.fault.needs_replica().then(|| {
            let replica = start_server(case, case.nodes, path);
            follow(&replica, &servers[0]);
            // The primary streams its writes only after the replica's first acknowledgement.
            order(&mut servers[0].probe(), "SET replicated yes");
            let is_in_sync = || replica.probe().command(&["EXISTS", "replicated"]).int() == Some(1);
            assert!(
                support::eventually(Duration::from_secs(20), is_in_sync),
                "{}",
                replica.log()
            );
            replica
        });
        let ports = || servers.iter().map(Server::public_port);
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
            servers,
            replica,
            proxy,
            detours,
            security: case.security,
            directory,
        }
    }

    pub fn endpoints(&self, library: Library) -> Endpoints {
        let has_tls = self.security != Security::Plain;
        let scheme = if has_tls { "rediss" } else { "redis" };
        let url = |node: usize| {
            let port = match self.proxy {
                Some(_) => Haproxy::port(node),
                None => self.servers[node].public_port(),
            };
            format!("{scheme}://{}:{port}", library.host())
        };
        Endpoints {
            urls: (0..self.servers.len()).map(url).collect(),
            tls_files: has_tls.then(|| self.directory.path().to_owned()),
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

fn start_server(case: &Case, node: usize, directory: &Path) -> Server {
    let mut builder = Server::builder()
        .port(7101 + node as u16)
        .aof(matches!(case.fault, Fault::Restart | Fault::Move))
        .args("--bind 0.0.0.0 --appendfsync no --repl-diskless-sync-delay 0".split(' '));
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
        .map(|library| format!("IP:{}", library.host()))
        .join(",");
    let arguments = format!(
        "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=outages -keyout {KEY} \
         -out {CERTIFICATE} -addext basicConstraints=critical,CA:FALSE -addext subjectAltName={hosts}"
    );
    run(Command::new("openssl")
        .args(arguments.split(' '))
        .current_dir(directory));
}
