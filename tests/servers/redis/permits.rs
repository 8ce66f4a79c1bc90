//! A full semaphore reads its permits instead of trying each, also with plain keys and with few permissions (P22).

use std::time::Duration;

use support::Server;
use support::helpers::{open, patient};

const PERMITS: usize = 100;

#[tokio::test]
async fn refusal_tries_few_permits() {
    for (plain, exists) in [
        (false, "+exists"),
        (false, "-exists"),
        (true, "+exists"),
        (true, "-exists"),
    ] {
        let server = Server::start();
        let mut probe = server.probe();
        let acl = "ACL SETUSER locker on >secret resetkeys ~quorumlock:* ~api/* -@all +eval +evalsha +set \
                   +getrange +del +pttl +pexpire +time +zadd +zscore";
        let acl: Vec<_> = acl.split(' ').chain([exists]).collect();
        assert_eq!(probe.command(&acl).error(), None);
        let url = server.url().replace("://", "://locker:secret@");
        let config = patient([url], Duration::from_secs(60)).plain_keys(plain);
        let [theirs, ours] = [(); 2].map(|()| open(config.clone()).semaphore("api", PERMITS));
        let mut guards = Vec::new();
        for _ in 0..PERMITS {
            guards.push(theirs.acquire().await.unwrap());
        }
        probe.command(&["CONFIG", "RESETSTAT"]);
        assert!(ours.try_acquire().await.unwrap_err().is_contended());
        let [tries, reads] = ["set", "pttl"].map(|command| probe.commandstats(command));
        let most_reads = if exists == "+exists" { 20 } else { 220 };
        assert!(
            tries < 20 && reads < most_reads,
            "{tries} SET, {reads} PTTL; {exists}, plain keys: {plain}"
        );
        guards.remove(0).release().await.unwrap();
        assert!(ours.try_acquire().await.is_ok());
    }
}
