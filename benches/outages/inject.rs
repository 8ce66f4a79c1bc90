//! Causes a case's fault, and repairs it.

use std::ops::Range;
use std::thread;
use std::time::Duration;

use support::{Server, ShardedCluster};

use crate::case::{Case, Fault, Scene};
use crate::haproxy::{Haproxy, OLD_HOST};
use crate::history::{now, time_until};
use crate::site::{Deployment, Site, follow, order};

const SMALL_STEP: Duration = Duration::from_millis(100);
const LARGE_STEP: Duration = Duration::from_secs(2);
const STEP_IN_TURN: Duration = Duration::from_millis(400);
const DRIFT: f64 = 0.05;
/// A drifting clock is moved this often. It then gains 0.5 ms, which is below the resolution of a key's expiry.
const DRIFT_TICK: Duration = Duration::from_millis(10);

/// Returns the time from before the fault's first step until after the repair's last.
pub fn inject(site: &Site, case: &Case) -> Range<f64> {
    let (faulty, others) = site.deployment.servers().split_at(case.faulty);
    let server_ports = port_set(site.deployment.ports(case.faulty));
    let requests = format!("tcp dport {server_ports}");
    let replies = format!("tcp sport {server_ports}");
    let proxy = || site.proxy.as_ref().expect("a case with a proxy");
    let replica = || others.last().expect("a case with a replica");
    let promote = || order(&mut replica().probe(), "REPLICAOF NO ONE");

    let start = now();
    let wait = || thread::sleep(time_until(start + case.seconds));
    let lose = |packets: &[&str]| {
        site.network.drop_packets(packets);
        wait();
        site.network.heal();
    };
    let set_clocks_ahead = |offset| {
        for clock in &site.clocks {
            clock.set_ahead(offset);
        }
    };
    if case.scene == Scene::CutOff {
        site.network.cut_off_holders();
    }
    match case.fault {
        Fault::Healthy => wait(),
        Fault::Loss => lose(&[&requests, &replies]),
        Fault::LostRequests => lose(&[&requests]),
        Fault::LostReplies => lose(&[&replies]),
        Fault::LostProxy => {
            let ports = port_set((0..case.faulty).map(Haproxy::port));
            lose(&[&format!("tcp dport {ports}"), &format!("tcp sport {ports}")]);
        }
        Fault::Hang => on_each(faulty, |server| {
            server.pause();
            wait();
            server.resume();
        }),
        Fault::Disconnect => on_each(faulty, |server| {
            order(&mut server.probe(), "CLIENT KILL USER default")
        }),
        // Only the servers of `Restart` have an append-only file.
        Fault::Restart | Fault::Wipe => on_each(faulty, |server| {
            server.kill();
            wait();
            server.restart();
        }),
        Fault::Move => {
            site.network
                .drop_packets(&[&format!("ip daddr {OLD_HOST} {requests}")]);
            on_each(faulty, |server| {
                server.kill();
                // The server starts a little earlier, so that the outage ends on time.
                thread::sleep(time_until(start + case.seconds - 0.5));
                server.restart();
            });
            wait();
            for (node, server) in faulty.iter().enumerate() {
                proxy().redirect(node, server.public_port());
            }
        }
        Fault::MaxClients => on_each(faulty, |server| {
            let mut admin = server.probe();
            order(&mut admin, "CONFIG SET maxclients 1");
            order(&mut admin, "CLIENT KILL USER default");
            wait();
            order(&mut admin, "CONFIG SET maxclients 4000");
        }),
        Fault::Loading => on_each(faulty, |server| load_slowly(server, wait)),
        Fault::Failover => {
            faulty[0].kill();
            wait();
            promote();
        }
        Fault::Switchover => match &site.deployment {
            Deployment::Independent(_) => {
                follow(&faulty[0], replica());
                promote();
                wait();
            }
            Deployment::Sentinel(service) => service.fail_over(),
            Deployment::Cluster(cluster) => cluster.fail_over(ShardedCluster::SLOTS[0]),
        },
        Fault::LateAddress => {
            promote();
            wait();
        }
        Fault::SmallStep => set_clocks_ahead(SMALL_STEP),
        Fault::LargeStep => set_clocks_ahead(LARGE_STEP),
        Fault::StepsInTurn => {
            let pause = case.seconds / (case.faulty - 1) as f64;
            for (turn, clock) in site.clocks.iter().enumerate() {
                thread::sleep(time_until(start + pause * turn as f64));
                clock.set_ahead(STEP_IN_TURN);
            }
        }
        Fault::Drift => {
            while now() < start + case.seconds {
                thread::sleep(DRIFT_TICK);
                set_clocks_ahead(Duration::from_secs_f64((now() - start) * DRIFT));
            }
        }
    }
    if case.fault.needs_replica() && !case.route.has_witnesses() {
        proxy().redirect(0, replica().public_port());
    }
    start..now()
}

/// A set in the syntax of nftables.
fn port_set(ports: impl IntoIterator<Item = u16>) -> String {
    let ports = Vec::from_iter(ports.into_iter().map(|port| port.to_string()));
    format!("{{ {} }}", ports.join(", "))
}

fn on_each(servers: &[Server], action: impl Fn(&Server) + Sync) {
    thread::scope(|scope| {
        for server in servers {
            scope.spawn(|| action(server));
        }
    });
}

fn load_slowly(server: &Server, wait: impl Fn()) {
    let reply = server.patient_probe().try_command(&["SHUTDOWN", "SAVE"]);
    assert!(reply.is_err(), "the server did not shut down: {reply:?}");
    thread::scope(|scope| {
        scope.spawn(|| server.restart());
        wait();
        let mut admin = server.probe();
        assert_eq!(admin.info("persistence")["loading"], "1");
        order(&mut admin, "CONFIG SET key-load-delay 0");
    });
}
