//! The stored data that version 0.1.5 added: the clients' reports, and default labels. The current client must read
//! this data, and must write data that version 0.1.5 can read.
//!
//! Every name and value is spelled out, so that no change in the library can change the samples too.

use std::time::{Duration, UNIX_EPOCH};

use quorumlock::{Client, Config};
use support::{Cluster, eventually_async};

use crate::stored::{KEY, LABEL_KEY, OWNER, RESOURCE, open};
use crate::stored_v0_1_1::{LIMIT, get};

pub const REPORTS: &str = "quorumlock:{3638}:reports";

/// Returns nodes on which `OWNER` holds the sample lock, and their client.
pub async fn held_lock() -> (Cluster, Client) {
    let nodes = Cluster::start(3);
    let client = open(nodes.urls());
    drop(client.lock("first").acquire().await.unwrap());
    store(&nodes, KEY, OWNER);
    (nodes, client)
}

pub fn store(nodes: &Cluster, key: &str, value: &str) {
    for node in nodes.iter() {
        node.probe()
            .set_raw(key, value, Some(Duration::from_secs(60)));
    }
}

pub fn line(details: &str) -> String {
    let now = UNIX_EPOCH.elapsed().unwrap().as_millis() - 1;
    let expiry = now + 60_000;
    format!("00000000000000ab {now} {now} {expiry} 1\tweb-3\tshop\t7978\t{details}")
}

#[tokio::test]
async fn report_names_the_holder() {
    let (nodes, client) = held_lock().await;
    // The stamp of `OWNER` is eb32652ea1, which is 256 seconds earlier.
    store(&nodes, &format!("{REPORTS}:eb3"), &line("eb32652fa1\t256"));
    let holder = client.status(RESOURCE).await.unwrap().holder.unwrap();
    assert_eq!(
        (&*holder.host, &*holder.program, holder.process),
        ("web-3", "shop", 7978)
    );
    assert!((256..316).contains(&holder.elapsed.as_secs()), "{holder}");
}

#[tokio::test]
async fn default_label_names_the_holder() {
    let (nodes, client) = held_lock().await;
    let label = "web-3, process 7978, since 2024-12-25T23:10:35Z: shop (unlabelled)";
    store(&nodes, LABEL_KEY, &format!("{OWNER} {label}"));
    let holder = client.status(RESOURCE).await.unwrap().holder.unwrap();
    assert_eq!(
        (&*holder.host, &*holder.program, holder.process),
        ("web-3", "shop", 7978)
    );
}

#[tokio::test]
async fn report_of_a_missing_node_reaches_check() {
    let (nodes, client) = held_lock().await;
    // A report from before the server's start is ignored, and uptime is known only to the second.
    tokio::time::sleep(Duration::from_secs(4)).await;
    let node = nodes.urls()[0].replace("redis://", "");
    store(
        &nodes,
        &format!("{REPORTS}:nodes"),
        &line(&format!("{node}\tdown: connection refused")),
    );
    let report = client.check().await.to_string();
    assert!(report.contains("web-3"), "{report}");
}

#[tokio::test]
async fn holder_writes_the_released_report() {
    let nodes = Cluster::start(1);
    let node = nodes.iter().next().unwrap();
    let client = Client::with_config(Config::new(nodes.urls()).client_name("shop")).unwrap();
    let _guard = client.lock(RESOURCE).acquire().await.unwrap();
    let bucket = &get(node, KEY).unwrap()[14..17];
    let report = || get(node, &format!("{REPORTS}:{bucket}"));
    assert!(eventually_async(2 * LIMIT, || report().is_some()).await);
    let report = report().unwrap();
    let [head, _host, "shop", process, stamp, age] =
        Vec::from_iter(report.trim_end().split('\t'))[..]
    else {
        panic!("{report}");
    };
    assert!(
        head.split(' ').count() == 5 && head.ends_with(" 1"),
        "{report}"
    );
    assert_eq!(process, std::process::id().to_string());
    assert!(
        stamp.len() == 10 && stamp.starts_with(bucket) && age.parse::<u64>().is_ok(),
        "{report}"
    );
}
