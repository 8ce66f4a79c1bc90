//! Connecting and logging in: credentials with special characters, database numbers, Unix sockets and IPv6.

use std::io::Write;

use quorumlock::{Config, Node};

use support::nodes::{NODE_TIMEOUT, TTL, client, key, settings};
use support::{Cluster, Reply, Server};

const USER: &str = "a@b";
const PASSWORD: &str = "p@s/s#1%25:+=?&[é ";
/// `USER` and `PASSWORD`, percent-encoded for a URL.
const IN_URL: &str = "a%40b:p%40s%2Fs%231%2525%3A%2B%3D%3F%26%5B%C3%A9%20@";
/// The environment variable that passes the password to the child process.
const VARIABLE: &str = "TEST_NODE_PASSWORD";

/// A server that admits only `USER` with `PASSWORD`.
fn closed() -> Server {
    let server = Server::start();
    let mut probe = server.probe();
    let password = format!(">{PASSWORD}");
    for words in [
        &["ACL", "SETUSER", USER, "on", &password, "~*", "&*", "+@all"][..],
        &["ACL", "SETUSER", "default", "off"],
    ] {
        assert_eq!(probe.command(words), Reply::Simple("OK".into()));
    }
    server
}

async fn acquire_with(node: impl Into<Node>) {
    let config = Config::default().node(node);
    let config = config.ttl(TTL).node_timeout(NODE_TIMEOUT);
    let guard = client(config).lock("job").acquire().await;
    assert!(guard.expect("a free lock").is_held());
}

#[tokio::test]
async fn special_password_works_from_url_setter_and_file() {
    let server = closed();
    acquire_with(
        server
            .url()
            .replace("redis://", &format!("redis://{IN_URL}")),
    )
    .await;
    let user = || Node::url(server.url()).username(USER);
    acquire_with(user().password(PASSWORD)).await;
    let mut file = tempfile::NamedTempFile::new().expect("a file");
    writeln!(file, "{PASSWORD}").expect("written");
    acquire_with(user().password_file(file.path())).await;
}

/// The test reruns itself in a child process with the password in the environment, because a multi-threaded process
/// must not change its own environment.
#[tokio::test]
async fn password_from_an_environment_variable_is_used_unchanged() {
    if std::env::var_os(VARIABLE).is_none() {
        let program = std::env::current_exe().expect("this program");
        let name = "redis::nodes::login::password_from_an_environment_variable_is_used_unchanged";
        let output = std::process::Command::new(program)
            .args(["--exact", name])
            .env(VARIABLE, PASSWORD)
            .output()
            .expect("this program runs");
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        assert!(text.contains("1 passed"), "{text}");
        return;
    }
    let server = closed();
    acquire_with(
        Node::url(server.url())
            .username(USER)
            .password_env(VARIABLE),
    )
    .await;
}

#[cfg(feature = "tls")]
#[tokio::test]
async fn special_password_works_over_tls() {
    use super::tls_front::{TlsFront, authority};

    let server = closed();
    let front = TlsFront::of(server.port()).await;
    for host in ["127.0.0.1", "localhost"] {
        let url = format!("rediss://{IN_URL}{host}:{}/3", front.port());
        acquire_with(Node::url(url).ca_file(authority())).await;
    }
}

#[tokio::test]
async fn database_in_the_url_is_selected() {
    let server = Server::start();
    let config = settings([format!("{}/3", server.url())]);
    let guard = client(config).lock("job").acquire().await;
    let guard = guard.expect("a free lock");
    let mut probe = server.probe();
    assert_eq!(probe.get(key("job")), None);
    probe.command(&["SELECT", "3"]);
    assert!(probe.get(key("job")).is_some());
    guard.release().await.expect("a release");
}

#[tokio::test]
async fn unix_socket_and_ipv6_addresses_work() {
    let dir = tempfile::tempdir().expect("a directory");
    let socket = dir.path().join("redis.sock");
    let path = socket.to_str().expect("a plain path").to_owned();
    let args = ["--unixsocket", &path, "--bind", "127.0.0.1", "::1"];
    let server = Server::builder().args(args).start();
    let user = ["ACL", "SETUSER", "u", "on", ">p w", "~*", "&*", "+@all"];
    assert_eq!(server.probe().command(&user), Reply::Simple("OK".into()));
    let plain: [Node; 3] = [
        format!("unix://{path}?db=3").into(),
        format!("unix://{path}?user=u&pass=p%20w").into(),
        Node::url(format!("redis://[::1]:{}", server.port()))
            .username("u")
            .password("p w"),
    ];
    for node in plain {
        acquire_with(node).await;
    }
}

/// A server at `maxclients` sends its error before it reads any request, and then closes the connection.
#[tokio::test]
async fn maxclients_error_is_reported() {
    let server = Server::start();
    // The limit is set at run time. If it were set at startup, the server could refuse this probe while it still counts
    // the connection of the readiness check.
    let mut probe = server.probe();
    let limited = probe.command(&["CONFIG", "SET", "maxclients", "1"]);
    assert_eq!(limited, Reply::Simple("OK".into()));
    let lock = client(settings([server.url()])).lock("job");
    let error = lock.try_acquire().await.expect_err("no place");
    let text = error.to_string();
    assert!(text.contains("max number of clients"), "{text}");
    drop(probe);
}

/// Compose and Kubernetes cannot encode a generated password that they substitute into a variable.
#[tokio::test]
async fn advised_parameter_takes_an_unencoded_password() {
    let password = r"q3/8k+x@v?N\1c=";
    let cluster = Cluster::with(3, |_, server| server.args(["--requirepass", password]));
    let hosts = cluster.urls().join(",").replace("redis://", "");
    let config = |url: String| settings([""; 0]).with_vars([("QUORUMLOCK_NODES".to_owned(), url)]);
    let error = config(format!("redis://:{password}@{hosts}")).and_then(|it| it.validate());
    let error = error.unwrap_err().to_string();
    assert!(error.contains("?pass=") && !error.contains("8k"), "{error}");
    let client = client(config(format!("redis://{hosts}?pass={password}")).unwrap());
    drop(client.lock("job").acquire().await.unwrap());
}
