//! A request whose packets are lost must not arrive after the client has given up its connection. The rollback has gone
//! out on the next connection by then, so a late grant would block a lock that nobody holds (P3).
//!
//! The packets are dropped by the relay's kernel, so the client's kernel really retransmits.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::os::fd::AsRawFd;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Instant;

use quorumlock::Config;
use support::helpers::{MS, block_on, open};

/// The relay's end of a connection from the client.
struct Accepted {
    socket: TcpStream,
    bytes: AtomicUsize,
}

/// Passes the client's bytes to `server` and counts them, and passes the replies back.
fn relay(client: &Accepted, server: &str) -> io::Result<()> {
    let server = TcpStream::connect(server)?;
    thread::scope(|scope| {
        scope.spawn(|| io::copy(&mut &server, &mut &client.socket));
        let mut buffer = [0; 4096];
        while let Ok(count @ 1..) = (&client.socket).read(&mut buffer) {
            client.bytes.fetch_add(count, SeqCst);
            (&server).write_all(&buffer[..count])?;
        }
        server.shutdown(Shutdown::Write)
    })
}

/// Drops the incoming packets whose IP TTL is below `ttl`. A socket filter would need privileges on recent kernels.
fn set_min_ttl(socket: &TcpStream, ttl: libc::c_int) {
    let (value, length) = (
        (&raw const ttl).cast(),
        size_of_val(&ttl) as libc::socklen_t,
    );
    // SAFETY: the socket is open, and `value` points to `length` bytes.
    let status = unsafe {
        libc::setsockopt(
            socket.as_raw_fd(),
            libc::IPPROTO_IP,
            libc::IP_MINTTL,
            value,
            length,
        )
    };
    assert_eq!(status, 0, "{}", io::Error::last_os_error());
}

/// `url` has the placeholder `HOST`, which stands for a relay to `server`.
fn assert_no_late_request(url: &str, server: String) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = url.replace("HOST", &listener.local_addr().unwrap().to_string());
    let connections = Arc::new(Mutex::new(Vec::new()));
    let list = Arc::clone(&connections);
    thread::spawn(move || {
        for socket in listener.incoming().map_while(Result::ok) {
            let bytes = AtomicUsize::new(0);
            let (client, server) = (Arc::new(Accepted { socket, bytes }), server.clone());
            list.lock().unwrap().push(Arc::clone(&client));
            thread::spawn(move || relay(&client, &server));
        }
    });
    let client = open(Config::new([&url]));
    let take = |name| block_on(async { client.lock(name).await.unwrap().release().await.unwrap() });
    take("job");

    let old = connections.lock().unwrap().clone();
    for connection in &old {
        set_min_ttl(&connection.socket, 255);
    }
    let lost_since = Instant::now();
    drop(block_on(client.lock("job").try_acquire()));
    take("on the next connection");
    assert!(
        connections.lock().unwrap().len() > old.len(),
        "no packet was lost"
    );

    let received = || {
        old.iter()
            .map(|connection| connection.bytes.load(SeqCst))
            .sum::<usize>()
    };
    let before = received();
    for connection in &old {
        set_min_ttl(&connection.socket, 0);
    }
    // The pause between retransmissions doubles, so the next one comes within the time that has passed.
    thread::sleep(lost_since.elapsed() + 1_000 * MS);
    let status = block_on(client.status("job")).unwrap();
    assert!(!status.state.is_held(), "{status:?}");
    assert_eq!(received(), before);
}

#[cfg(feature = "postgres")]
#[test]
fn lost_grant_stays_lost_on_postgres() {
    let server = support::Postgres::on_tcp();
    server.psql(quorumlock::POSTGRES_TABLE);
    let host = format!("127.0.0.1:{}", server.port());
    assert_no_late_request("postgres://postgres@HOST/postgres", host);
}

#[cfg(feature = "etcd")]
#[test]
fn lost_grant_stays_lost_on_etcd() {
    let server = super::fixture::etcd(1, &[]);
    assert_no_late_request("etcd://HOST", server.hosts().remove(0));
}

#[cfg(feature = "zookeeper")]
#[test]
fn lost_grant_stays_lost_on_zookeeper() {
    let server = support::Zookeeper::start(1);
    assert_no_late_request("zookeeper://HOST", server.hosts().remove(0));
}
