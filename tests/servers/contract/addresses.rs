//! Tests of a host name that resolves to two addresses. One address leads to a real server that accepts connections but
//! cannot serve requests, so the client must move on to the second address. Or the name moves from one to the other.
//!
//! The client needs its own hosts file, so it runs in a mount namespace.

use std::io::{self, BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::process::{Child, ChildStderr, Command, Stdio};

use tokio::io::{AsyncRead, AsyncWrite, copy_bidirectional};

use super::fixture::TTL;
use support::helpers::*;
use support::spawn_tied;

const ADDRESSES: [&str; 2] = ["127.0.0.2", "127.0.0.3"];

/// The name of a lock that the client process keeps until it is lost.
const KEPT: &str = "kept";

/// The name of a lock for which the client process waits only briefly.
const TRIED: &str = "tried";

/// A client process that resolves `store.test` to two addresses, and the forwarders that listen on them.
struct NamedStore {
    client: Child,
    lines: io::Lines<BufReader<ChildStderr>>,
    _forwarders: tokio::runtime::Runtime,
    hosts: tempfile::NamedTempFile,
}

fn in_namespace(command: &str) -> Command {
    let mut unshare = Command::new("unshare");
    unshare.args(["--map-root-user", "--mount", "sh", "-c", command]);
    unshare
}

/// Binds one listener on each of the two addresses, both with the same port, and returns that port too.
fn listen() -> (u16, [TcpListener; 2]) {
    let bind = |_| {
        let first = TcpListener::bind((ADDRESSES[0], 0)).ok()?;
        let port = first.local_addr().ok()?.port();
        Some((port, [first, TcpListener::bind((ADDRESSES[1], port)).ok()?]))
    };
    (0..100).find_map(bind).expect("a free port")
}

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// Passes connections on to `server`, which is a host and port, or the path of a socket.
async fn forward(listener: TcpListener, server: String) -> io::Result<()> {
    listener.set_nonblocking(true)?;
    let listener = tokio::net::TcpListener::from_std(listener)?;
    loop {
        let (mut client, _) = listener.accept().await?;
        let mut upstream: Box<dyn Stream> = match server.starts_with('/') {
            true => Box::new(tokio::net::UnixStream::connect(&server).await?),
            false => Box::new(tokio::net::TcpStream::connect(&server).await?),
        };
        tokio::spawn(async move { copy_bidirectional(&mut client, &mut upstream).await });
    }
}

impl NamedStore {
    /// Starts the client process, and a forwarder to each of `servers`. `url` has the placeholder `HOST` in place of
    /// the host and port.
    fn start(url: &str, servers: [String; 2]) -> NamedStore {
        let allowed = in_namespace("true").output();
        assert!(
            allowed.is_ok_and(|output| output.status.success()),
            "this test needs user namespaces"
        );
        let forwarders = tokio::runtime::Runtime::new().expect("a runtime");
        let (port, listeners) = listen();
        for (listener, server) in listeners.into_iter().zip(servers) {
            forwarders.spawn(forward(listener, server));
        }
        let mut hosts = tempfile::NamedTempFile::new().expect("a file");
        for address in ADDRESSES {
            writeln!(hosts, "{address} store.test").expect("written");
        }
        let mut command = in_namespace("mount --bind \"$0\" /etc/hosts && exec \"$@\"");
        command.arg(hosts.path());
        command.arg(std::env::current_exe().expect("this program"));
        command.args([
            "contract::addresses::child_process_takes_each_lock_named_on_stdin",
            "--exact",
            "--ignored",
        ]);
        command.arg("--nocapture").env("RESOLV_MULTI", "on");
        let url = url.replace("HOST", &format!("store.test:{port}"));
        command.env("WORKER_URLS", url).stdin(Stdio::piped());
        command.stdout(Stdio::null()).stderr(Stdio::piped());
        let mut client = spawn_tied(command).expect("a client");
        NamedStore {
            lines: BufReader::new(client.stderr.take().expect("a pipe")).lines(),
            client,
            _forwarders: forwarders,
            hosts,
        }
    }

    fn resolve_to(&self, address: &str) {
        std::fs::write(self.hosts.path(), format!("{address} store.test\n")).expect("written");
    }

    /// Makes the client process take a lock, and returns what it says.
    fn take(&mut self, name: &str) -> String {
        writeln!(self.client.stdin.as_mut().expect("a pipe"), "{name}").expect("it runs");
        self.lines.next().expect("a line").expect("text")
    }

    fn assert_serves(&mut self, name: &str) {
        assert_eq!(self.take(name), "served", "{name}");
    }
}

impl Drop for NamedStore {
    fn drop(&mut self) {
        let _ = self.client.kill();
        let _ = self.client.wait();
    }
}

#[test]
#[ignore = "runs as a child process of other tests"]
fn child_process_takes_each_lock_named_on_stdin() {
    let client = open(patient(told_urls(), 4 * TTL));
    for name in io::stdin().lines().map_while(Result::ok) {
        let lock = client
            .lock(&name)
            .wait(if name == TRIED { 2 * TTL } else { 60 * TTL });
        if name == KEPT {
            return block_on(async {
                let guard = lock.acquire().await.expect("a free lock");
                eprintln!("served");
                eprintln!("{:?}", tokio::time::timeout(60 * TTL, guard.lost()).await);
            });
        }
        match block_on(lock.run(|_| async {})) {
            Ok(()) => eprintln!("served"),
            Err(error) => eprintln!("{error}"),
        }
    }
}

/// Makes the host name resolve to two followers, and pauses each in turn. The kernel keeps accepting connections for
/// the paused follower, but the client must still get its lock.
#[cfg(any(feature = "etcd", feature = "zookeeper"))]
fn followers_hang_in_turn(url: &str, hosts: &[String], leader: usize, signal: impl Fn(usize, i32)) {
    let followers = [1, 2].map(|offset| (leader + offset) % 3);
    let mut store = NamedStore::start(url, followers.map(|it| hosts[it].clone()));
    for follower in followers {
        signal(follower, libc::SIGSTOP);
        TcpStream::connect(&hosts[follower]).expect("it accepts connections");
        store.assert_serves(&format!("without {follower}"));
        signal(follower, libc::SIGCONT);
    }
}

#[cfg(feature = "etcd")]
#[test]
fn client_skips_a_hung_etcd_member_among_the_addresses_of_a_host() {
    let etcd = super::fixture::etcd(3, &[]);
    let leader = etcd.leader().expect("a leader");
    followers_hang_in_turn("etcd://HOST", &etcd.hosts(), leader, |member, signal| {
        etcd.signal(member, signal);
    });
}

#[cfg(feature = "zookeeper")]
#[test]
fn client_skips_a_hung_zookeeper_server_among_the_addresses_of_a_host() {
    let ensemble = super::fixture::Ensemble::any();
    let (hosts, leader) = (ensemble.hosts(), ensemble.leader().expect("a leader"));
    followers_hang_in_turn("zookeeper://HOST", &hosts, leader, |member, signal| {
        ensemble.signal(member, signal);
    });
}

#[cfg(feature = "postgres")]
#[test]
fn client_skips_a_postgres_standby_among_the_addresses_of_a_host() {
    let primary = support::Postgres::start();
    primary.psql(&format!(
        "SET synchronous_commit = on; {}",
        quorumlock::POSTGRES_TABLE
    ));
    let standby = primary.standby();
    let sockets = [&standby, &primary].map(|it| format!("{}/.s.PGSQL.5432", it.dir().display()));
    let start = || NamedStore::start("postgres://postgres@HOST/postgres", sockets.clone());
    let mut store = start();
    store.assert_serves("beside a standby");
    standby.pause();
    let mut store = start();
    store.assert_serves("beside a standby that hangs");
}

#[cfg(feature = "postgres")]
#[test]
fn host_with_two_postgres_primaries_grants_nothing() {
    let servers = [(); 2].map(|()| support::Postgres::start());
    let sockets = servers.each_ref().map(|server| {
        server.psql(quorumlock::POSTGRES_TABLE);
        format!("{}/.s.PGSQL.5432", server.dir().display())
    });
    let error = NamedStore::start("postgres://postgres@HOST/postgres", sockets).take(TRIED);
    assert!(
        error.contains("independent servers at 127.0.0.2"),
        "{error}"
    );
}

/// The old server keeps running. The holder must notice the rival on the new one.
#[cfg(any(feature = "etcd", feature = "postgres"))]
fn holder_follows_its_name(url: &str, servers: [String; 2]) {
    let [mut holder, _rival] = ADDRESSES.map(|address| {
        let mut store = NamedStore::start(url, servers.clone());
        store.resolve_to(address);
        store.assert_serves(KEPT);
        store
    });
    holder.resolve_to(ADDRESSES[1]);
    let loss = holder.lines.next().expect("a line").expect("text");
    assert!(loss.starts_with("Ok(Taken"), "{loss}");
}

#[cfg(feature = "etcd")]
#[support::tier(full, "waits for a probe")]
#[test]
fn etcd_holder_follows_its_name() {
    let servers = [(); 2].map(|()| super::fixture::etcd(1, &[]));
    holder_follows_its_name(
        "etcd://HOST",
        servers.each_ref().map(|it| it.hosts().remove(0)),
    );
}

#[cfg(feature = "postgres")]
#[support::tier(full, "waits for a probe")]
#[test]
fn postgres_holder_follows_its_name() {
    let servers = [(); 2].map(|()| support::Postgres::start());
    let sockets = servers.each_ref().map(|server| {
        server.psql(quorumlock::POSTGRES_TABLE);
        format!("{}/.s.PGSQL.5432", server.dir().display())
    });
    holder_follows_its_name("postgres://postgres@HOST/postgres", sockets);
}
