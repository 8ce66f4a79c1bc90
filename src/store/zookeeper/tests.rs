//! Servers that cannot be had for real: mocks that give one answer to every request.

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use super::jute::{Reader, Writer};
use super::*;

/// Opens a session on a server that answers each request with `code` and no body, and identifies it.
async fn identify_mock(code: i32) -> Fault {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = Endpoint::plain(listener.local_addr().unwrap());
    tokio::spawn(async move {
        let (mut client, _) = listener.accept().await?;
        let mut session = Some(Writer::new().int(0).int(4000).long(7).buffer([1; 16]));
        while let Ok(length) = client.read_u32().await {
            let mut request = vec![0; length as usize];
            client.read_exact(&mut request).await?;
            let xid = Reader(&request).int().unwrap();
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
    let mut root = Root::new("", false);
    identify(&session, &mut root)
        .await
        .unwrap_err()
        .fault(&root.path)
}

#[tokio::test]
async fn a_server_without_persistent_watches_is_refused() {
    let why = identify_mock(UNIMPLEMENTED).await;
    assert_eq!(why.kind(), FaultKind::NotSetUp, "{why}");
    assert!(why.to_string().contains("3.6"), "{why}");
}

#[tokio::test]
async fn a_truncated_reply_is_an_error_and_not_an_absent_node() {
    assert_eq!(identify_mock(0).await.kind(), FaultKind::Protocol);
}
