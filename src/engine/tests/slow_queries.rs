//! What an operator's query says about a node that answers slowly.

use super::*;
use crate::proto::Cause;

/// `check` advises a longer `node_timeout` for a slow node, and must not do so for one that hangs.
#[test]
fn timeout_of_a_query_names_a_high_latency() {
    for (latency, cause) in [(ms(40), Some(Cause::Latency(ms(40)))), (ms(5), None)] {
        let mut scene = Scene::new();
        scene.event(0, Event::BatchTook(latency));
        let (reply, mut outcome) = oneshot::channel();
        scene.handle.send(Command::Query {
            node: 0,
            admin_op: AdminOp::Time,
            reply,
        });
        scene.run(ms(0), |_, _| Reply::Failed(FaultKind::Timeout.into()));
        let Ok(Reply::Failed(fault)) = outcome.try_recv() else {
            panic!("the query has not failed");
        };
        assert_eq!(fault.known_cause(), cause.as_ref());
    }
}
