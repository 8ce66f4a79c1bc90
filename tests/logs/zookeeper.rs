//! What clients of ZooKeeper log.

use std::time::Duration;

use quorumlock::{Client, Config};
use support::{Zookeeper, eventually_async};

use crate::capture::Log;

#[tokio::test]
async fn client_that_ends_before_a_long_minimum_fits_logs_the_shortfall() {
    let (log, seconds) = (Log::start(), Duration::from_secs);
    let server = Zookeeper::start_with(1, "maxSessionTimeout=20000");
    let config =
        || Config::new([format!("zookeeper://{}", server.hosts()[0])]).node_timeout(seconds(3));
    for name in ["closed-minimum", "dropped-minimum"] {
        let client = Client::with_config(config()).expect("a client");
        for (name, minimum) in [(name, 60), (&format!("fitting/{}", name.len()), 19)] {
            let lock = client.lock(name).at_least(seconds(minimum));
            lock.run(async |_held| ()).await.expect("it is free");
        }
        assert_eq!(log.warnings(&[name]), 0, "{}", log.all());
        let is_logged = || log.warnings(&[name, "shortfall"]) == 1;
        if name == "closed-minimum" {
            let closed = tokio::time::timeout(seconds(20), client.close()).await;
            closed.expect("it does not wait").expect("it does not fail");
            assert!(is_logged(), "{}", log.all());
        }
        drop(client);
        assert!(
            eventually_async(seconds(10), is_logged).await,
            "{}",
            log.all()
        );
    }
    assert_eq!(log.warnings(&["fitting/"]), 0, "{}", log.all());
}
