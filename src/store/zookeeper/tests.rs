//! Tests against a mock, for cases that a real server cannot produce on demand.

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use super::error::NO_NODE;
use super::jute::{Reader, Writer};
use super::messages::opcode;
use super::*;

/// Opens a session on a server that turns each request's opcode and body into an error code and a body.
async fn serve(
    mut answer: impl FnMut(i32, Reader<'_>) -> (i32, Writer) + Send + 'static,
) -> Session {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = Endpoint::plain(listener.local_addr().unwrap());
    tokio::spawn(async move {
        let (mut client, _) = listener.accept().await?;
        let mut session = Some(Writer::new().int(0).int(4000).long(7).buffer([1; 16]));
        while let Ok(length) = client.read_u32().await {
            let mut request = vec![0; length as usize];
            client.read_exact(&mut request).await?;
            let reply = session.take().unwrap_or_else(|| {
                let mut request = Reader(&request);
                let xid = request.int().unwrap();
                let (code, body) = answer(request.int().unwrap(), request);
                Writer::new().int(xid).long(1).int(code).record(&body)
            });
            client.write_all(&reply.framed()).await?;
        }
        std::io::Result::Ok(())
    });
    let opened = Session::open(&endpoint, None, Duration::from_secs(4));
    opened.await.unwrap()
}

/// Opens a session on a server that answers each request with `code` and no body. Also returns a counter of the `sync`
/// requests that the server has received.
async fn mock(code: i32) -> (Session, Arc<AtomicU64>) {
    let syncs = Arc::new(AtomicU64::new(0));
    let counted = Arc::clone(&syncs);
    let session = serve(move |operation, _| {
        counted.fetch_add((operation == opcode::SYNC).into(), Relaxed);
        (code, Writer::new())
    });
    (session.await, syncs)
}

/// Opens a session on a server whose root has this data, or is missing. The root's zxid and time are always 2.
async fn ensemble(mut root: Option<Vec<u8>>) -> Session {
    serve(move |operation, mut request| match (operation, &root) {
        (opcode::MULTI, _) => {
            let _header = (request.int(), request.flag(), request.int());
            let _path = request.buffer();
            root = Some(request.buffer().unwrap().to_vec());
            (0, Writer::new().int(opcode::CREATE).flag(false).int(0))
        }
        (opcode::GET_DATA, Some(data)) => {
            let stat = (0..9).fold(Writer::new(), |stat, _| stat.long(2));
            (0, Writer::new().buffer(data).record(&stat))
        }
        (opcode::GET_DATA, None) => (NO_NODE, Writer::new()),
        _ => (0, Writer::new()),
    })
    .await
}

#[tokio::test]
async fn ensembles_differ_even_if_their_roots_were_created_at_once() {
    let id = async |session| {
        let root = Root::new("", false);
        match identify(session, &root).await.unwrap() {
            Some(id) => id,
            None => root.open(session).await.unwrap(),
        }
    };
    let (one, other) = (ensemble(None).await, ensemble(None).await);
    assert_ne!(id(&one).await, id(&other).await);
    assert_eq!(id(&one).await, id(&one).await);
    // Administrators and clients up to 0.1.5 create a root without data.
    let without_id = ensemble(Some(Vec::new())).await;
    assert_eq!(id(&without_id).await, "2-2");
    assert!(id(&one).await.starts_with("2-2"));
}

async fn identify_mock(code: i32) -> Fault {
    let (session, _) = mock(code).await;
    let root = Root::new("", false);
    identify(&session, &root)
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
    let ping = session.call(opcode::GET_ACL, Writer::new());
    ping.await.unwrap();
    assert_eq!(syncs.load(Relaxed), 1);
    tokio::try_join!(first, second, session.sync()).unwrap();
    assert_eq!(syncs.load(Relaxed), 2);
}
