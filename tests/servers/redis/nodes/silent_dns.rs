//! A name server that never answers.
//!
//! The test needs its own network with a name server on port 53, so it reruns itself inside Linux namespaces.

use std::io::Write;
use std::net::UdpSocket;
use std::process::Command;
use std::time::{Duration, Instant};

use quorumlock::{AcquireError, FaultKind};

use support::Cluster;
use support::nodes::{SLACK, Said, client, count, said, settings};

const INSIDE: &str = "TEST_INSIDE_NAMESPACES";

/// How long an acquire waits. This is longer than the connect timeout, so that the last attempts can report why the
/// connection failed.
const WAIT: Duration = Duration::from_secs(4);

/// The node timeout, which is how long each attempt waits for a silent node.
const NODE_TIMEOUT: Duration = Duration::from_secs(1);

fn namespaces(command: &str) -> Command {
    let mut unshare = Command::new("unshare");
    unshare.args(["--map-root-user", "--mount", "--net", "sh", "-c", command]);
    unshare
}

#[test]
fn silent_name_server_does_not_block_calls() {
    let name = "redis::nodes::silent_dns::silent_name_server_does_not_block_calls";
    in_a_network_of_its_own(name, inside);
}

/// Reruns the test `name` in new namespaces whose name server is 127.0.0.1, and calls `inside` there.
pub fn in_a_network_of_its_own(name: &str, inside: fn()) {
    if std::env::var_os(INSIDE).is_some() {
        loopback_up();
        return inside();
    }
    let allowed = namespaces("true").output();
    assert!(
        allowed.is_ok_and(|output| output.status.success()),
        "this test needs user namespaces"
    );
    let mut resolver = tempfile::NamedTempFile::new().expect("a file");
    writeln!(resolver, "nameserver 127.0.0.1").expect("written");
    let program = std::env::current_exe().expect("this program");
    let output = namespaces("mount --bind \"$0\" /etc/resolv.conf && exec \"$@\"")
        .arg(resolver.path())
        .arg(program)
        .args(["--exact", name, "--include-ignored"])
        .env(INSIDE, "1")
        .output()
        .expect("this program runs");
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(text.contains("1 passed"), "{text}{errors}");
}

fn inside() {
    let server = UdpSocket::bind("127.0.0.1:53").expect("the port of name servers");
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("a runtime");
    runtime.block_on(with_two_names());
    runtime.block_on(with_three_names());
    runtime.block_on(failing_open());
    server.set_nonblocking(true).expect("a socket");
    let asked = server.recv_from(&mut [0; 512]);
    asked.expect("the name server was asked, so its silence was met");
}

fn mixed(names: usize, nodes: &Cluster) -> Vec<String> {
    let names = (1..=names).map(|n| format!("redis://n{n}.example"));
    names.chain(nodes.urls()).collect()
}

async fn with_two_names() {
    let nodes = Cluster::start(3);
    let client = client(settings(mixed(2, &nodes)).node_timeout(NODE_TIMEOUT));
    let begin = Instant::now();
    for _ in 0..20 {
        let guard = client.lock("job").acquire().await.expect("three nodes");
        guard.release().await.expect("three nodes");
    }
    assert!(begin.elapsed() < 20 * NODE_TIMEOUT, "{:?}", begin.elapsed());
}

async fn with_three_names() {
    let nodes = Cluster::start(2);
    let client = client(
        settings(mixed(3, &nodes))
            .node_timeout(NODE_TIMEOUT)
            .wait(WAIT),
    );
    let begin = Instant::now();
    let tried = client.lock("job").try_acquire().await;
    tried.expect_err("two nodes");
    assert!(
        begin.elapsed() < NODE_TIMEOUT + SLACK,
        "names count inside the budget"
    );
    let begin = Instant::now();
    let error = client.lock("job").acquire().await.expect_err("two nodes");
    assert!(begin.elapsed() < WAIT + NODE_TIMEOUT + SLACK, "{error}");
    assert!(matches!(error, AcquireError::Unavailable(_)), "{error}");
    assert_eq!(count(&said(&error), Said::Failed(FaultKind::Timeout)), 3);
    assert!(
        error.to_string().contains("no address for the host name"),
        "{error}"
    );
}

/// A lookup that is still running is no outage until the first connection has had its two seconds.
async fn failing_open() {
    let client = client(quorumlock::Config::new(["redis://open.example"]));
    let (lock, begin) = (client.lock("job").fail_open(), Instant::now());
    assert!(lock.run(async |held| held.is_none()).await.unwrap());
    assert!(begin.elapsed() > Duration::from_millis(1_900));
}

/// Brings up the loopback interface, which is down in a new network namespace.
fn loopback_up() {
    // SAFETY: `request` is a local, zero-initialized `ifreq`, which is the type that both ioctls read and write.
    let done = unsafe {
        let socket = libc::socket(libc::AF_INET, libc::SOCK_DGRAM, 0);
        let mut request: libc::ifreq = std::mem::zeroed();
        for (to, from) in request.ifr_name.iter_mut().zip(b"lo") {
            *to = *from as libc::c_char;
        }
        let asked = libc::ioctl(socket, libc::SIOCGIFFLAGS, &mut request);
        request.ifr_ifru.ifru_flags |= libc::IFF_UP as libc::c_short;
        let set = libc::ioctl(socket, libc::SIOCSIFFLAGS, &request);
        libc::close(socket);
        (asked, set)
    };
    assert_eq!(done, (0, 0), "{}", std::io::Error::last_os_error());
}
