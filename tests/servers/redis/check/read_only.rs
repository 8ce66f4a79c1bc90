//! A check writes nothing.

use super::common::{as_user, check, settings};
use support::{Cluster, Reply};

#[tokio::test]
async fn check_writes_nothing() {
    let cluster = Cluster::start(3);
    let locker = as_user(&cluster, &["~*", "+@all"]);
    for config in [settings(cluster.urls()), locker] {
        let report = check(config).await;
        assert_eq!(report.votes, 3, "{report}");
        for server in cluster.iter() {
            assert!(server.probe().keys("*").is_empty());
            let stats = server.probe().info("commandstats");
            // The check sends each write command with an invalid argument, so the server rejects it.
            for refused in ["set", "zadd", "pexpire"] {
                let stats = stats.get(&format!("cmdstat_{refused}"));
                let stats = stats.expect("the check sent this command");
                let fails = stats.contains("failed_calls=") && !stats.contains("failed_calls=0");
                assert!(fails, "{refused}: {stats}");
            }
            let reset = server.probe().command(&["CONFIG", "RESETSTAT"]);
            assert_eq!(reset, Reply::Simple("OK".into()));
        }
    }
}
