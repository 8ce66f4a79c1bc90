//! The stored data that version 0.1.4 added: leases and tickets above `max_ttl`. The current client must honour this
//! data, and must write data that version 0.1.4 can read.
//!
//! Every name and value is spelled out, so that no change in the library can change the samples too.

use std::time::Duration;

use quorumlock::{Client, Config};
use support::{Cluster, Server, eventually_async};

use crate::stored::{
    HIGHEST, KEY, LABEL, LABEL_KEY, OWNER, REGISTER, RESOURCE, assert_excluded, open,
};
use crate::stored_v0_1_1::{LIMIT, get};

const HOUR: Duration = Duration::from_secs(3600);
const TICKET: &str = "ql1.3600000.dca79c3cb7a80feb32652ea117e63a3f7f3ed341.4503599627370369.\
                      6e696768746c792f7b65757d";

#[tokio::test]
async fn long_lease_and_its_ticket_stay_compatible() {
    let nodes = Cluster::start(3);
    let bystander = open(nodes.urls());
    drop(bystander.lock("first").acquire().await.unwrap());
    for node in nodes.iter() {
        let mut probe = node.probe();
        probe.set_raw(KEY, OWNER, Some(HOUR / 2));
        probe.set_raw(LABEL_KEY, format!("{OWNER} {LABEL}"), Some(HOUR));
        probe.command(&["ZADD", REGISTER, &HIGHEST.to_string(), "t"]);
    }

    // A client without `long_leases` respects the lease too.
    assert_excluded(&bystander).await;
    let status = bystander.status(RESOURCE).await.unwrap();
    assert_eq!(status.label.as_deref(), Some(LABEL));

    let config = Config::new(nodes.urls()).node_timeout(Duration::from_secs(2));
    let client = Client::with_config(config.long_leases(true)).unwrap();
    let guard = client.attach(&TICKET.parse().unwrap()).await.unwrap();
    assert_eq!(guard.detach().await.unwrap().reveal(), TICKET);

    let record_key = format!("{KEY}:ticket:17e63a3f7f3ed341");
    let record = format!("4503599627370369 0000000000000000 {OWNER}");
    let is_renewed = |node: &&Server| {
        let lasts = |key| node.probe().command(&["TTL", key]).int() > Some(3_500);
        lasts(KEY) && lasts(&record_key) && get(node, &record_key).as_ref() == Some(&record)
    };
    assert!(eventually_async(LIMIT, || nodes.iter().filter(is_renewed).count() >= 2).await);
}
