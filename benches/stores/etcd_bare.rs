//! The limit of handovers on etcd: bare gRPC connections that pass a turn around a fixed ring.
//!
//! A handover is two writes: one for the grant, and one for the release, which the next client watches. There is no
//! lease and no queue, so the cost does not depend on the number of waiting clients.

use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::join_all;
use h2::client::{ResponseFuture, SendRequest};
use h2::{RecvStream, SendStream};
use harness::turns::WORK;
use tokio::net::TcpStream;
use tokio::time::timeout_at;

/// The handovers a second among `count` clients, over `time`. The clients are spread over `hosts`.
pub fn handovers(hosts: &[String], count: usize, time: Duration) -> f64 {
    harness::runtime().block_on(async {
        let join = |number: usize| Member::join(&hosts[number % hosts.len()], number);
        let mut members = join_all((0..count).map(join)).await;
        members[0].put("ring/0").await;
        let end = Instant::now() + time;
        let turns = (members.into_iter().enumerate())
            .map(|(number, member)| tokio::spawn(member.take_turns((number + 1) % count, end)));
        let turns = join_all(turns).await.into_iter();
        f64::from(turns.map(|it| it.expect("no panic")).sum::<u32>()) / time.as_secs_f64()
    })
}

/// A connection that watches its own key of the ring.
struct Member {
    connection: SendRequest<Bytes>,
    events: RecvStream,
    /// Dropping this would cancel the watch.
    _watch: SendStream<Bytes>,
}

impl Member {
    async fn join(host: &str, number: usize) -> Self {
        let socket = TcpStream::connect(host).await.expect("a connection");
        socket.set_nodelay(true).expect("a socket option");
        let (mut connection, driver) = h2::client::handshake(socket).await.expect("HTTP/2");
        tokio::spawn(driver);
        let create = first_field(&first_field(format!("ring/{number}").as_bytes()));
        let (response, watch) = call(&mut connection, "Watch/Watch", &create, false).await;
        let mut member = Member {
            connection,
            events: response.await.expect("a watch").into_body(),
            _watch: watch,
        };
        // The first message confirms the watch.
        read(&mut member.events).await;
        member
    }

    /// Writes an empty value.
    async fn put(&mut self, key: &str) {
        let request = first_field(key.as_bytes());
        let (response, _) = call(&mut self.connection, "KV/Put", &request, true).await;
        let mut body = response.await.expect("a response").into_body();
        read(&mut body).await;
        let trailers = body.trailers().await.expect("a status");
        assert!(trailers.is_some_and(|it| it["grpc-status"] == "0"));
    }

    /// Takes each turn that comes before `end`, and returns their number.
    async fn take_turns(mut self, next: usize, end: Instant) -> u32 {
        let mut taken = 0;
        while timeout_at(end.into(), read(&mut self.events)).await.is_ok() {
            self.put("ring/holder").await;
            // Tokio's timer would round the work up to its next millisecond.
            std::thread::sleep(WORK);
            self.put(&format!("ring/{next}")).await;
            taken += 1;
        }
        taken
    }
}

/// Starts a gRPC call with one message. `is_last` closes the stream of requests.
async fn call(
    connection: &mut SendRequest<Bytes>,
    method: &str,
    message: &[u8],
    is_last: bool,
) -> (ResponseFuture, SendStream<Bytes>) {
    let request = http::Request::post(format!("http://etcd/etcdserverpb.{method}"))
        .header("content-type", "application/grpc")
        .header("te", "trailers");
    let request = request.body(()).expect("a request");
    let ready = std::future::poll_fn(|context| connection.poll_ready(context));
    ready.await.expect("a live connection");
    let (response, mut stream) = connection.send_request(request, false).expect("a stream");
    let frame = [&[0, 0, 0, 0, length(message)], message].concat();
    stream.send_data(frame.into(), is_last).expect("a message");
    (response, stream)
}

/// Reads one gRPC message. These are so short that each comes in one frame.
async fn read(body: &mut RecvStream) {
    let frame = body.data().await.expect("a message").expect("no error");
    assert_eq!(frame.len(), 5 + usize::from(frame[4]), "one whole message");
    let window = body.flow_control().release_capacity(frame.len());
    window.expect("the frame's own length");
}

/// A protobuf message whose field 1 holds `bytes`.
fn first_field(bytes: &[u8]) -> Vec<u8> {
    [&[0x0a, length(bytes)], bytes].concat()
}

/// The length of `bytes`, which must fit into one byte of a varint.
fn length(bytes: &[u8]) -> u8 {
    let length = i8::try_from(bytes.len()).expect("a short message");
    length.cast_unsigned()
}
