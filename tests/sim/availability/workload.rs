//! The clients: services that stay connected, and jobs that start a process for one lock, as the command does.

use std::cell::Cell;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use futures::channel::oneshot;
use futures::future::{Either, join_all, select};
use quorumlock::testing::world::{ProcessId, is_held};
use quorumlock::{Client, Guard};

use super::history::{Call, Hold};
use super::operations::{LONGEST_STALL, freeze};
use super::{Site, pick, secs};
use crate::common::ms;

pub type Process = (ProcessId, Client);

pub fn start(site: &Site) -> Process {
    site.world.client(site.config()).unwrap()
}

/// Keeps the services and a series of jobs at work until `phase` ends, and lets them finish.
pub async fn during(site: &Rc<Site>, services: &[Process], phase: impl Future<Output = ()>) {
    let over = Cell::new(false);
    let scale = site.max_ttl() / 60;
    let serve = async |process| {
        while !over.get() {
            site.pause(scale * 8).await;
            let work = pick(&site.world, &[ms(50), ms(50), site.ttl]);
            in_process(site, process, work).await;
        }
    };
    // The first service is also a leader, which holds one lock for long.
    let lead = async {
        while let Some(leader) = services.first().filter(|_| !over.get()) {
            in_process(site, leader, site.ttl * 6).await;
            site.pause(scale * 10).await;
        }
    };
    let jobs = async {
        while !over.get() {
            site.pause(scale * 30).await;
            job(site).await;
        }
    };
    let phase = async {
        phase.await;
        over.set(true);
    };
    futures::join!(join_all(services.iter().map(&serve)), lead, jobs, phase);
}

/// Takes one lock in a new process, which then ends.
pub async fn job(site: &Rc<Site>) {
    let process = start(site);
    in_process(
        site,
        &process,
        pick(&site.world, &[ms(0), ms(0), site.ttl * 3]),
    )
    .await;
    site.history
        .borrow_mut()
        .exits
        .push((process.0, site.world.elapsed()));
    let _ = process.1.close().await;
}

/// Runs [`call`] as a task of the process, so that a freeze stops it.
async fn in_process(site: &Rc<Site>, process: &Process, work: Duration) {
    let (done, ended) = oneshot::channel();
    let call = call(Rc::clone(site), process.clone(), work);
    site.world.spawn(process.0, async move {
        call.await;
        done.send(())
    });
    ended.await.unwrap();
}

/// Asks for a new lock or for one that is held, and holds it for up to `work`.
async fn call(site: Rc<Site>, (process, client): Process, work: Duration) {
    let world = &site.world;
    let contended = held_name(&site).filter(|_| world.chance(4) == 0);
    let name = contended.clone().unwrap_or_else(|| {
        let mut history = site.history.borrow_mut();
        history.names += 1;
        format!("lock-{}", history.names)
    });
    let wait = secs(pick(world, &[0, 0, 5, 30]));
    let began = world.elapsed();
    world.note(|| format!("c{process} calls for {name}, and may wait {wait:?}"));
    let result = client.lock(&name).wait(wait).acquire().await;
    let error = result.as_ref().err().map(ToString::to_string);
    world.note(|| format!("c{process} returns from {name}: {error:?}"));
    let period = began..world.elapsed();
    let index = site.history.borrow().calls.len();
    site.history.borrow_mut().calls.push(Call {
        process,
        name: name.clone(),
        period,
        wait,
        error,
        leftovers: None,
    });
    match result {
        Ok(guard) => hold(&site, process, name, guard, work).await,
        Err(_) if contended.is_none() => {
            // A serverless process is frozen as soon as its handler has returned the error.
            if world.chance(4) == 0 {
                freeze(&site, process, LONGEST_STALL * 2);
            }
            world.spawn_outside(find_leftovers(Rc::clone(&site), index));
        }
        Err(_) => {}
    }
}

fn held_name(site: &Site) -> Option<String> {
    let history = site.history.borrow();
    let hold = history.holds.iter().find(|hold| is_held(&hold.held))?;
    Some(hold.name.clone())
}

async fn hold(site: &Site, process: ProcessId, name: String, guard: Guard, work: Duration) {
    let world = &site.world;
    let index = {
        let holds = &mut site.history.borrow_mut().holds;
        let other = holds
            .iter()
            .find(|hold| hold.name == name && is_held(&hold.held));
        let beside = other.map(|hold| hold.period.start);
        holds.push(Hold {
            process,
            name,
            held: guard.held(),
            period: world.elapsed()..Duration::MAX,
            loss: None,
            beside,
        });
        holds.len() - 1
    };
    let loss = match select(guard.lost(), pin!(site.pause(work))).await {
        Either::Left((loss, _)) => Some(loss),
        Either::Right(_) => None,
    };
    world.note(|| format!("c{process} ends its hold: {loss:?}"));
    if loss.is_none() {
        let _ = guard.release().await;
    }
    let hold = &mut site.history.borrow_mut().holds[index];
    (hold.period.end, hold.loss) = (world.elapsed(), loss);
}

/// Records where the key of a failed call is left, once even a busy server has read all that the call sent.
async fn find_leftovers(site: Rc<Site>, call: usize) {
    let world = &site.world;
    world.sleep(LONGEST_STALL + site.round_trip).await;
    let call = &mut site.history.borrow_mut().calls[call];
    let nodes =
        (0..world.nodes()).filter(|&node| world.server(node).owner_of(&call.name).is_some());
    call.leftovers = Some((nodes.collect(), world.elapsed()));
}
