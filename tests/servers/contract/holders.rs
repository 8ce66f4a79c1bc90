//! The name of a holder that has set no label.

use std::time::Duration;

use quorumlock::{Client, Guard, Status};
use support::helpers::{block_on, take};

use super::fixture::{Fixture, soon};

fn named(fixture: &Fixture, name: &str) -> Client {
    let (ttl, timeout) = (Duration::from_secs(20), Duration::from_secs(3));
    fixture.client_with(|config| {
        config
            .max_ttl(ttl)
            .ttl(ttl)
            .node_timeout(timeout)
            .client_name(name)
    })
}

async fn extend_until_named(guard: &Guard, operator: &Client, program: &str) -> Status {
    let status = async || operator.status(guard.resource()).await.unwrap();
    soon(async || {
        guard.extend().await.unwrap();
        status()
            .await
            .holder
            .is_some_and(|holder| holder.program == program)
    })
    .await;
    status().await
}

pub fn holder_is_named_unless_it_has_a_label(fixture: &Fixture) {
    let [first, second, operator] = ["first", "second", "off"].map(|name| named(fixture, name));
    block_on(async {
        let guard = take(&first, "job").await;
        let status = extend_until_named(&guard, &operator, "first").await;
        let holder = status.holder.unwrap();
        assert_eq!((holder.process, status.label), (std::process::id(), None));
        assert!(holder.elapsed < Duration::from_secs(60), "{holder}");
        let listed = operator.list("job").await.locks.remove(0);
        assert_eq!(listed.holder.unwrap().program, "first");

        let label = first.label(&guard).await.unwrap();
        label.write("mine").await;
        assert_eq!(operator.status("job").await.unwrap().holder, None);
        label.remove().await;
        extend_until_named(&guard, &operator, "first").await;

        // A client labels its leases in order, so the first has had its turn when the second is named.
        let labelled = first.lock("labelled").label("mine").await.unwrap();
        let labelled = second
            .attach(&labelled.detach().await.unwrap())
            .await
            .unwrap();
        labelled.extend().await.unwrap();
        let guard = second.attach(&guard.detach().await.unwrap()).await.unwrap();
        extend_until_named(&guard, &operator, "second").await;
        let status = operator.status("labelled").await.unwrap();
        assert_eq!(
            (status.label.as_deref(), status.holder),
            (Some("mine"), None)
        );

        guard.release().await.unwrap();
        let _next = take(&operator, "job").await;
        assert_eq!(operator.status("job").await.unwrap().holder, None);
    });
}
