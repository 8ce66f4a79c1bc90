//! A node that falls behind is named once, and so is its recovery.

use support::nodes::MS;
use support::slow_node::SlowNode;

use super::alert_table::Alert;
use super::capture::Log;

/// Overloads a node until the log names it. Returns its name.
async fn fall_behind(site: &mut SlowNode, log: &Log) -> String {
    let node = format!("node=127.0.0.1:{}", site.proxy.port());
    let is_named = || log.alerts(Alert::NodeBehind, &[&node]) > 0;
    assert!(site.load_until(60_000 * MS, is_named).await);
    node
}

#[tokio::test]
async fn slow_node_gets_one_warning() {
    let (log, mut site) = (Log::start(), SlowNode::start().await);
    let node = fall_behind(&mut site, &log).await;
    site.load_until(3_000 * MS, || false).await;
    assert_eq!(log.alerts(Alert::NodeBehind, &[&node]), 1);
    assert_eq!(log.alerts(Alert::NodeCaughtUp, &[&node]), 0);
}

#[support::tier(full, "waits for a minute without a backlog")]
#[tokio::test]
async fn recovery_of_a_slow_node_is_logged() {
    let (log, mut site) = (Log::start(), SlowNode::start().await);
    let node = fall_behind(&mut site, &log).await;
    site.proxy.heal();
    let has_caught_up = || log.alerts(Alert::NodeCaughtUp, &[&node]) == 1;
    assert!(site.load_until(90_000 * MS, has_caught_up).await);
}
