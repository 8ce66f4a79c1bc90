//! A mock of etcd that sends corrupt replies to reads. Protobuf decodes a missing field as empty, so each such reply
//! could be mistaken for an absent key.

use bytes::Bytes;
use quorumlock::LockState;
use tokio::net::{TcpListener, TcpStream};

use crate::contract::fixture::TTL;
use support::helpers::*;

/// An encoded response that has only a header with a cluster id. This is the `RangeResponse` for an absent key.
const HEADER: &[u8] = b"\x0a\x02\x08\x07";

/// Frames `message` for gRPC. The length prefix claims `missing` more bytes than follow it.
fn framed(message: &[u8], missing: usize) -> Vec<u8> {
    let length = (message.len() + missing) as u32;
    [&[0][..], &length.to_be_bytes(), message].concat()
}

/// Serves one connection. A request for a key under the default prefix gets `body` as its reply, and any other request
/// gets a valid empty reply.
async fn serve(socket: TcpStream, body: Vec<u8>) -> Result<(), h2::Error> {
    let mut connection = h2::server::handshake(socket).await?;
    while let Some((request, mut respond)) = connection.accept().await.transpose()? {
        let body = body.clone();
        tokio::spawn(async move {
            let mut stream = respond.send_response(http::Response::new(()), false)?;
            let (mut request, mut message) = (request.into_body(), Vec::new());
            // Read the whole request. The client's watch stream never ends, so its task stays in this loop.
            while let Some(data) = request.data().await {
                message.extend(data?);
            }
            let is_read = message.windows(11).any(|it| it == b"quorumlock:");
            let body = if is_read { body } else { framed(HEADER, 0) };
            stream.send_data(Bytes::from(body), false)?;
            let status = ("grpc-status".parse().expect("a name"), 0.into());
            stream.send_trailers(http::HeaderMap::from_iter([status]))
        });
    }
    Ok(())
}

/// Runs `status` and `list` against a mock that replies with `body`. Returns the lock's state, whether the listing is
/// complete, and the listing's text.
async fn read_from_mock(body: Vec<u8>) -> (LockState, bool, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let url = format!("etcd://{}", listener.local_addr().expect("an address"));
    let server = tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            tokio::spawn(serve(socket, body.clone()));
        }
    });
    // A damaged reply ends the connection, so each read has a client of its own.
    let client = || open(patient([url.clone()], 20 * TTL));
    let state = client().status("job").await.expect("a name").state;
    let listing = client().list("").await;
    server.abort();
    (state, listing.complete, listing.to_string())
}

#[tokio::test]
async fn corrupt_reply_is_never_read_as_free() {
    let (state, complete, text) = read_from_mock(framed(HEADER, 0)).await;
    assert_eq!((state, complete), (LockState::Free, true), "{text}");

    let after_header = |rest: &[u8]| framed(&[HEADER, rest].concat(), 0);
    for (damage, body) in [
        ("no message", Vec::new()),
        ("an empty message", framed(b"", 0)),
        ("a message that ends early", framed(HEADER, 9)),
        ("a compressed message", b"\x01\0\0\0\x01x".to_vec()),
        ("a field that ends early", after_header(b"\x12\x09\x0a")),
        ("a key that ends early", after_header(b"\x12\x03\x0a\x09q")),
        ("a pair without a key", after_header(b"\x12\x00")),
        ("a count without a pair", after_header(b"\x20\x01")),
        ("more pairs, and no first", after_header(b"\x18\x01")),
    ] {
        let (state, complete, text) = read_from_mock(body).await;
        assert_eq!((state, complete), (LockState::Unknown, false), "{damage}");
        assert!(!text.contains("0 held"), "{damage}: {text}");
    }
}
