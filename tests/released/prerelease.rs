//! Code written for the prerelease, whose API has since been deprecated in part, must still compile and work.
#![allow(deprecated)]

use std::time::Duration;

use quorumlock::{Client, Config, FaultKind, FencingToken, Loss, blocking, fence};

#[tokio::test]
async fn deprecated_report_accessors_still_work() {
    let client = Client::in_memory(3);
    let _guard = client.lock("job").acquire().await.unwrap();

    let status = client.status("job").await.unwrap();
    assert!(status.is_held() && !status.is_free() && status.left().is_some());
    assert_eq!((status.resource(), status.needed()), (&b"job"[..], 2));
    let listing = client.list("").await;
    let owners: Vec<_> = listing.held().map(|lock| lock.owner()).collect();
    assert_eq!(
        (owners, listing.is_complete()),
        (vec![status.owner()], true)
    );
    let report = client.check().await;
    assert_eq!(
        (report.quorum(), report.votes(), report.may_fail()),
        (2, 3, 1)
    );
    assert_eq!(report.nodes()[0].name(), status.nodes()[0].node());
    let freed = client.force_release("job").await.unwrap();
    assert!(freed.was_held() && freed.deleted() >= freed.needed());
}

#[test]
fn in_memory_fence_type_keeps_its_auto_traits() {
    fn check<T: Send + Sync + Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe>() {}
    check::<quorumlock::fence::Memory>();
}

#[test]
fn in_memory_fence_keeps_the_highest_token_of_each_resource() {
    let (memory, token) = (fence::Memory::new(), FencingToken::from_u64);
    assert_eq!(memory.write("a", token(5), || "written"), Ok("written"));
    assert!(memory.check("a", token(4)).is_err() && memory.check("b", token(4)).is_ok());
    assert_eq!(
        (memory.forget("a"), memory.highest("a")),
        (Some(token(5)), None)
    );
}

#[test]
fn blocking_api_of_the_prerelease_still_reports_lock_loss() {
    let lock = blocking::Client::in_memory(3).lock("job");
    let work = |held: blocking::Held| (held.wait_lost(Duration::ZERO), held);
    let (loss, held) = lock.run(work).unwrap();
    assert_eq!(loss, None);
    assert_eq!(
        held.wait_lost(Duration::from_secs(30)),
        Some(Loss::Released)
    );
}

#[test]
fn deprecated_api_names_still_compile_and_work() {
    assert!(matches!(FaultKind::Register, FaultKind::Counter));
    let config = Config::new(["redis://a"]).fence_retention(Duration::from_secs(1));
    assert_eq!(config.warnings()[0].setting(), "fence_retention");
}
