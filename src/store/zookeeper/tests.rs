//! Tests against a mock that gives one reply to every request, for cases that a real server cannot produce.

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use super::jute::{Reader, Writer};
use super::*;

/// Opens a session on a server that answers each request with `code` and no body. Also returns a counter of the `sync`
/// requests that the server has received.
async fn mock(code: i32) -> (Session, Arc<AtomicU64>) {
    let syncs = Arc::new(AtomicU64::new(0));
    let counted = Arc::clone(&syncs);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = Endpoint::plain(listener.local_addr().unwrap());
    tokio::spawn(async move {
        let (mut client, _) = listener.accept().await?;
        let mut session = Some(Writer::new().int(0).int(4000).long(7).buffer([1; 16]));
        while let Ok(length) = client.read_u32().await {
            let mut request = vec![0; length as usize];
            client.read_exact(&mut request).await?;
            let mut header = Reader(&request);
            let xid = header.int().unwrap();
            if header.int() == Ok(messages::opcode::SYNC) {
                counted.fetch_add(1, Relaxed);
            }
            let reply = session
                .take()
                .unwrap_or(Writer::new().int(xid).long(1).int(code));
            client.write_all(&reply.framed()).await?;
        }
        std::io::Result::Ok(())
    });
    let session = Session::open(&endpoint, None, Duration::from_secs(4))
        .await
        .unwrap();
    (session, syncs)
}

async fn identify_mock(code: i32) -> Fault {
    let (session, _) = mock(code).await;
    let mut root = Root::new("", false);
    identify(&session, &mut root)
        .await
        .unwrap_err()
        .fault(&root.path)
}

#[tokio::test]
async fn server_without_persistent_watches_is_refused() {
    let why = identify_mock(UNIMPLEMENTED).await;
    assert_eq!(why.kind(), FaultKind::NotSetUp, "{why}");
    assert!(why.to_string().contains("3.6"), "{why}");
}

#[tokio::test]
async fn truncated_reply_is_a_protocol_error() {
    assert_eq!(identify_mock(0).await.kind(), FaultKind::Protocol);
}

#[tokio::test]
async fn concurrent_syncs_share_one_request_only_until_it_is_sent() {
    let (session, syncs) = mock(0).await;
    let (first, second) = (session.sync(), session.sync());
    // Replies come in order, so once this request is answered, the `sync` has been sent although nobody has awaited it.
    let ping = session.call(messages::opcode::GET_ACL, Writer::new());
    ping.await.unwrap();
    assert_eq!(syncs.load(Relaxed), 1);
    tokio::try_join!(first, second, session.sync()).unwrap();
    assert_eq!(syncs.load(Relaxed), 2);
}
