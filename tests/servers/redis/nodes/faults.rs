//! `Lock::run` never runs its work without the lock, whichever fault the nodes have.

use std::sync::atomic::{AtomicUsize, Ordering};

use quorumlock::{AcquireError, FaultKind, RunError};

use support::nodes::{
    MS, Said, acquainted_client_of, client, count, let_rival_hold, said, settings,
};
use support::{Cluster, Proxy, Stub, StubReply};

/// Three faulty nodes, and the fault kind that the client must report for them.
struct Fault {
    urls: Vec<String>,
    kind: FaultKind,
    _nodes: Box<dyn Send>,
}

fn fault<N: Send + 'static>(kind: FaultKind, make: impl Fn() -> N, url: fn(&N) -> String) -> Fault {
    let nodes: Vec<N> = (0..3).map(|_| make()).collect();
    Fault {
        urls: nodes.iter().map(url).collect(),
        kind,
        _nodes: Box::new(nodes),
    }
}

/// Three stub servers that answer every request with `reply`.
fn scripted(kind: FaultKind, reply: StubReply) -> Fault {
    let make = || {
        let reply = reply.clone();
        Stub::start(move |_, _| reply.clone())
    };
    fault(kind, make, Stub::url)
}

fn every_fault(upstream: u16) -> Vec<Fault> {
    let error = |text: &str| StubReply::error(text);
    let refusing = move || {
        let proxy = Proxy::in_front_of(upstream);
        proxy.refuse();
        proxy
    };
    // A name with an empty label fails to resolve locally, without a DNS query.
    let nowhere = |(): &()| format!("redis://n{}..invalid", getrandom::u32().unwrap_or(0));
    let torn = StubReply::Then(vec![StubReply::Raw(b"+O".to_vec()), StubReply::Reset]);
    let mut faults = vec![
        fault(FaultKind::ConnectionRefused, refusing, Proxy::url),
        fault(FaultKind::Timeout, Stub::never_speaks, Stub::url),
        fault(FaultKind::Unresolved, || (), nowhere),
        fault(FaultKind::Protocol, Stub::tcp_garbage, Stub::url),
        scripted(FaultKind::Auth, error("NOAUTH Authentication required.")),
        scripted(FaultKind::Permission, error("NOPERM no permissions")),
        scripted(FaultKind::Loading, error("LOADING Redis is loading")),
        scripted(FaultKind::ConnectionLost, torn),
    ];
    if cfg!(feature = "tls") {
        let tls = |stub: &Stub| stub.url().replace("redis://", "rediss://");
        faults.push(fault(FaultKind::Tls, Stub::tcp_garbage, tls));
    }
    faults
}

#[tokio::test]
async fn work_never_runs_with_a_faulty_majority() {
    let good = Cluster::start(2);
    let marks = AtomicUsize::new(0);
    for fault in every_fault(good[0].port()) {
        let urls = fault.urls.iter().cloned().chain(good.urls());
        let lock = client(settings(urls).node_timeout(300 * MS)).lock("foreign");
        // The first acquire runs on a new client, and the second on a client that has already seen the faults.
        for wait in [0, 1] {
            let lock = lock.clone().wait(wait * 700 * MS);
            let outcome = lock.run(async |_held| {
                marks.fetch_add(1, Ordering::SeqCst);
            });
            let error = match outcome.await {
                Err(RunError::Acquire(error)) => error,
                other => panic!("{:?}: {other:?}", fault.kind),
            };
            let bad = &said(&error)[..3];
            assert_eq!(bad, [Said::Failed(fault.kind); 3], "{error}");
            match error {
                AcquireError::Rejected(_) => assert!(fault.kind.is_permanent(), "{error}"),
                AcquireError::Unavailable(_) => assert!(!fault.kind.is_permanent(), "{error}"),
                other => panic!("{:?}: {other}", fault.kind),
            }
        }
    }
    assert_eq!(marks.load(Ordering::SeqCst), 0);
}

#[tokio::test]
async fn work_never_runs_while_another_client_holds_a_majority() {
    let cluster = Cluster::start(5);
    let_rival_hold(&cluster, &[0, 2, 4], "foreign");
    let lock = acquainted_client_of(&cluster).await.lock("foreign");
    for wait in [0, 300] {
        let outcome = lock.clone().wait(wait * MS).run(async |_held| ()).await;
        let Err(RunError::Acquire(error @ AcquireError::Contended(_))) = outcome else {
            panic!("{outcome:?}");
        };
        assert_eq!(count(&said(&error), Said::Held), 3, "{error}");
    }
}
