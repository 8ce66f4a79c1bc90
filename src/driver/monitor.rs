//! Keeps a client from a node whose name leads to several independent servers (P31).
//!
//! The servers are compared whenever the name's addresses change, which includes the first lookup. New connections wait
//! for the result, and the existing one goes on until there is evidence against it. A name with one address costs
//! nothing, and an address that does not answer is no evidence.

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use tokio::time::{Sleep, sleep};

use super::survey::Survey;
use crate::clock::Instant;
use crate::net::attempts::Lookups;
use crate::proto::{Fault, FaultKind};

/// How long new connections wait for the other addresses, once one has answered.
const PATIENCE: Duration = Duration::from_millis(250);

/// How long a refusal stands without another comparison. 1,000 refused clients then cost a server at most 400
/// connections a second.
const REFUSAL: Duration = Duration::from_secs(5);

pub(super) struct Monitor {
    survey: Survey,
    addresses: Vec<SocketAddr>,
    comparison: Option<Comparison>,
    /// Set if the last comparison found several servers: why the node fails, and until when no attempt is made.
    refusal: Option<(Fault, Instant)>,
}

/// The id of a server, and the address at which it answered.
type Answer = (Arc<str>, SocketAddr);

struct Comparison {
    pending: FuturesUnordered<BoxFuture<'static, Option<Answer>>>,
    /// The first answer, and the end of the wait for the others.
    first: Option<(Answer, Pin<Box<Sleep>>)>,
}

impl Monitor {
    pub(super) fn new(survey: Survey) -> Self {
        Monitor {
            survey,
            addresses: Vec::new(),
            comparison: None,
            refusal: None,
        }
    }

    /// The fault of an attempt to connect that need not be made.
    pub(super) fn refusal(&self, now: Instant) -> Option<Fault> {
        let (fault, until) = self.refusal.as_ref()?;
        (now < *until).then(|| fault.clone())
    }

    /// Whether new connections may go on. `is_connecting` says that an attempt is under way.
    ///
    /// # Errors
    /// A comparison has just found several servers, so all connections must end.
    pub(super) fn poll(
        &mut self,
        lookups: &Lookups,
        is_connecting: bool,
        now: Instant,
        context: &mut Context<'_>,
    ) -> Poll<Result<(), Fault>> {
        if let Some(addresses) = lookups.take_changed() {
            self.addresses = addresses;
            self.compare();
        } else if is_connecting && self.refusal.is_some() && self.comparison.is_none() {
            self.compare();
        }
        let Some(comparison) = &mut self.comparison else {
            return Poll::Ready(Ok(()));
        };
        let Poll::Ready(outcome) = comparison.poll(context) else {
            // An address that was merely slow must not end a refusal, so that takes the whole comparison.
            if self.refusal.is_none()
                && let Some((_, patience)) = &mut comparison.first
            {
                return patience.poll_unpin(context).map(Ok);
            }
            return Poll::Pending;
        };
        self.comparison = None;
        self.refusal = outcome
            .clone()
            .err()
            .map(|fault| (fault, now.after(REFUSAL)));
        Poll::Ready(outcome)
    }

    fn compare(&mut self) {
        let addresses = match &self.addresses[..] {
            [_] => &[],
            several => several,
        };
        self.comparison = Some(Comparison {
            pending: self.survey.identify_each(addresses).collect(),
            first: None,
        });
    }
}

impl Comparison {
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Fault>> {
        while let Some(answer) = std::task::ready!(self.pending.poll_next_unpin(context)) {
            let Some((id, address)) = answer else {
                continue;
            };
            let ((first_id, first), _) = self
                .first
                .get_or_insert_with(|| ((Arc::clone(&id), address), Box::pin(sleep(PATIENCE))));
            if *first_id != id {
                let (low, high) = (address.min(*first), address.max(*first));
                let detail = format!(
                    "its name leads to independent servers at {low}, {high}; give each server a name of its own"
                );
                // A rolling update lists the old server and the new one for a moment, so callers go on waiting.
                return Poll::Ready(Err(Fault::new(FaultKind::NotSetUp, detail).passing()));
            }
        }
        Poll::Ready(Ok(()))
    }
}
