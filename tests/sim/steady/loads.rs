//! Loads that never end. Calls arrive at their own rate, so a slow node does not slow them down.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use quorumlock::testing::world::{ProcessId, World};
use quorumlock::{AcquireError, Client, LeaseTicket, Lock};

use crate::common::{connected, finish, ms, run};

/// The mean time between two calls.
const GAP: Duration = ms(60);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Load {
    FreeNames,
    HotNames,
    /// Many held locks, with the default TTL or with one of two seconds.
    Held,
    HeldBriefly,
    Semaphore,
    Sets,
    Readers,
    AtLeast,
    Jobs,
    Labels,
    TicketRenewals,
    /// One client detaches its locks, and another releases their tickets.
    TicketReleases,
    Status,
}

impl Load {
    pub const ALL: [Load; 13] = [
        Load::FreeNames,
        Load::HotNames,
        Load::Held,
        Load::HeldBriefly,
        Load::Semaphore,
        Load::Sets,
        Load::Readers,
        Load::AtLeast,
        Load::Jobs,
        Load::Labels,
        Load::TicketRenewals,
        Load::TicketReleases,
        Load::Status,
    ];

    /// About the words a second that [`Load::FreeNames`] sends a node.
    pub const FREE_NAMES_DEMAND: f64 = 430.0;

    pub fn ttl(self) -> Duration {
        ms(if self == Load::HeldBriefly {
            2_000
        } else {
            10_000
        })
    }

    /// How many locks are held throughout.
    pub fn held(self) -> usize {
        match self {
            Load::Held => 300,
            Load::HeldBriefly => 60,
            _ => 5,
        }
    }

    pub fn clients(self) -> usize {
        match self {
            Load::HotNames | Load::Semaphore | Load::Readers => 3,
            Load::Jobs | Load::AtLeast | Load::TicketReleases => 2,
            _ => 1,
        }
    }
}

/// What the callers have seen.
#[derive(Clone, Debug, Default)]
pub struct Calls {
    pub done: u64,
    pub refused: u64,
    pub failed: u64,
    pub last_error: String,
    pub longest: Duration,
}

/// The clients of a world, at work.
pub struct Service {
    pub world: World,
    load: Load,
    pub clients: Vec<(ProcessId, Client)>,
    pub calls: RefCell<Calls>,
    pub lost: RefCell<Vec<String>>,
}

impl Service {
    pub fn start(world: &World, load: Load) -> Rc<Self> {
        let config = world.cluster().config().ttl(load.ttl());
        let clients = (0..load.clients()).map(|_| connected(world, config.clone()));
        let service = Rc::new(Service {
            world: world.clone(),
            load,
            clients: clients.collect(),
            calls: RefCell::default(),
            lost: RefCell::default(),
        });
        (0..load.held()).for_each(|index| service.hold(format!("long:{index}")));
        run(world, ms(500));
        let tickets = Vec::from_iter((0..10).map(|index| service.ticket(index)));
        drop(world.spawn_outside(Rc::clone(&service).make_calls(tickets)));
        service
    }

    /// Takes a lock and keeps it. A refusal counts as a loss.
    pub fn hold(self: &Rc<Self>, name: String) {
        let ((process, client), service) = (self.clients[0].clone(), Rc::clone(self));
        drop(self.world.spawn(process, async move {
            let end = match client.lock(&name).acquire().await {
                Ok(guard) => guard.lost().await.to_string(),
                Err(error) => error.to_string(),
            };
            service.lost.borrow_mut().push(format!("{name}: {end}"));
        }));
    }

    /// Whether a try for a new name succeeds.
    pub fn grants(&self) -> bool {
        let (process, client) = &self.clients[0];
        let lock = client.lock(format!("canary:{:?}", self.world.elapsed()));
        let call = async move { lock.try_acquire().await.is_ok() };
        finish(&self.world, &self.world.spawn(*process, call), ms(5_000))
    }

    pub fn ticket(&self, index: usize) -> LeaseTicket {
        let (process, client) = &self.clients[0];
        let lock = client.lock(format!("ticket:{index}"));
        let call = async move { lock.acquire().await.unwrap().detach().await.unwrap() };
        finish(&self.world, &self.world.spawn(*process, call), ms(1_000))
    }

    async fn make_calls(self: Rc<Self>, tickets: Vec<LeaseTicket>) {
        let world = &self.world;
        for serial in 0..usize::MAX {
            world.sleep(world.span(ms(0), 2 * GAP)).await;
            let (process, client) =
                self.clients[world.chance(self.clients.len() as u64) as usize].clone();
            let (service, ticket) = (Rc::clone(&self), tickets[serial % tickets.len()].clone());
            drop(world.spawn(process, async move {
                let began = service.world.elapsed();
                let outcome = service.call(&client, serial, &ticket).await;
                let calls = &mut *service.calls.borrow_mut();
                calls.longest = calls.longest.max(service.world.elapsed() - began);
                match outcome {
                    Ok(()) => calls.done += 1,
                    Err(Failure::Refused) => calls.refused += 1,
                    Err(Failure::Error(error)) => {
                        calls.failed += 1;
                        calls.last_error = error;
                    }
                }
            }));
        }
    }

    async fn call(
        &self,
        client: &Client,
        serial: usize,
        ticket: &LeaseTicket,
    ) -> Result<(), Failure> {
        let free = client.lock(format!("order:{serial}")).wait(ms(0));
        let one_of = |names| client.lock(format!("name:{}", self.world.chance(names)));
        let wait = ms(2_000);
        match self.load {
            // A few calls beside the held locks show whether they starve.
            Load::Held | Load::HeldBriefly if !serial.is_multiple_of(8) => Ok(()),
            Load::FreeNames | Load::Held | Load::HeldBriefly => self.cycle(free, ms(0)).await,
            Load::HotNames => self.cycle(one_of(3).wait(wait), ms(10)).await,
            Load::Semaphore => {
                let permit = client.semaphore("pool", 8).wait(wait);
                self.cycle(permit, ms(50)).await
            }
            Load::Sets => {
                let names = (0..3).map(|part| format!("account:{serial}:{part}"));
                self.cycle(client.lock_all(names).wait(wait), ms(0)).await
            }
            Load::Readers if serial.is_multiple_of(20) => {
                self.cycle(one_of(3).wait(wait), ms(20)).await
            }
            Load::Readers => self.cycle(one_of(3).shared().wait(wait), ms(20)).await,
            Load::AtLeast => self.cycle(free.at_least(ms(2_000)), ms(0)).await,
            Load::Labels => self.cycle(free.label("web-3"), ms(50)).await,
            Load::Jobs => {
                let job = one_of(16).wait(wait).once_per(ms(5_000));
                match job.run(async |_| Ok::<(), ()>(())).await {
                    Ok(_) => Ok(()),
                    Err(error) if error.is_contended() => Err(Failure::Refused),
                    Err(error) => Err(failure(error)),
                }
            }
            Load::TicketRenewals => client.renew_ticket(ticket).await.map(drop).map_err(failure),
            Load::TicketReleases => {
                let ticket = free.acquire().await?.detach().await.map_err(failure)?;
                let other = &self.clients[1].1;
                other
                    .release_ticket(&ticket)
                    .await
                    .map(drop)
                    .map_err(failure)
            }
            Load::Status => {
                let status = client.status("long:0").await.map_err(failure)?;
                if status.state.is_held() {
                    Ok(())
                } else {
                    Err(failure(status))
                }
            }
        }
    }

    async fn cycle(&self, lock: Lock, hold: Duration) -> Result<(), Failure> {
        let guard = lock.acquire().await?;
        if !hold.is_zero() {
            self.world.sleep(hold).await;
        }
        guard.release().await.map_err(failure)
    }
}

enum Failure {
    Refused,
    Error(String),
}

fn failure(error: impl ToString) -> Failure {
    Failure::Error(error.to_string())
}

impl From<AcquireError> for Failure {
    fn from(error: AcquireError) -> Self {
        if error.is_contended() {
            Failure::Refused
        } else {
            failure(error)
        }
    }
}
