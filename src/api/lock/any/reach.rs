//! Which locks of a pool a client's waiting callers ask for (P22).
//!
//! A place in a lock's queue costs a node about twenty commands. If every waiter entered the queues of a large pool, that
//! work would delay the grants, more callers would wait, and most permits would idle. So the client asks for a few locks,
//! and reads the others, which is cheap.
//!
//! A read misses a lock that passes from holder to holder without a gap, and the chosen locks may be held for ever. So the
//! choice widens for as long as no caller gets a lock, until it is the whole pool.

use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;

use super::Pool;
use crate::api::lock::call::alarm;
use crate::engine::Handle;
use crate::error::AcquireError;
use crate::proto::queue::PEEK_INTERVAL;

/// The fewest locks that waiting callers ask for. A pool up to this size serves its clients in their order of arrival.
const LEAST_WIDTH: usize = 8;

/// A client with many waiting callers asks for this many locks for each.
const LOCKS_PER_CALLER: usize = 2;

/// The width doubles after this many reads without a grant. That covers the largest pool after 14 s, well within the
/// default `wait`.
const READS_PER_DOUBLING: u32 = 2;

/// A pause and a read, which resolves to the indices of the locks that may be free.
pub(super) type Read = BoxFuture<'static, Result<Vec<usize>, AcquireError>>;

pub(super) struct Reach {
    pool: Arc<Pool>,
    /// The indices of the locks that have not been chosen, in random order, but with those that were
    /// recently free at the end. The last one is next.
    unchosen: Vec<usize>,
    /// How many locks were chosen because this client held them. Waiting for those costs the nodes nothing.
    held_here: usize,
    reads_since_grant: u32,
}

impl Reach {
    /// Also returns the locks that are chosen from the start: those that this client holds, and the first one, beside
    /// which a long wait is reported to operators. A pool across clients cannot be read, so it is chosen whole.
    pub(super) fn new(pool: Arc<Pool>) -> (Self, Vec<usize>) {
        let count = pool.parts.len();
        let mut unchosen = Vec::new();
        if count > LEAST_WIDTH && pool.has_one_client() {
            unchosen.extend(pool.candidates(Some(0)));
            let seen_free = pool.seen_free();
            unchosen.sort_by_key(|index| seen_free.contains(index));
        }
        let mut is_chosen = vec![true; count];
        for &index in &unchosen {
            is_chosen[index] = false;
        }
        let chosen: Vec<usize> = (0..count).filter(|&index| is_chosen[index]).collect();
        let reach = Reach {
            pool,
            unchosen,
            held_here: chosen.len() - 1,
            reads_since_grant: 0,
        };
        (reach, chosen)
    }

    pub(super) fn is_whole_pool(&self) -> bool {
        self.unchosen.is_empty()
    }

    /// Chooses the further locks that this many `callers` need, if the nodes have `rejected` some of the chosen ones.
    pub(super) fn widen(&mut self, callers: usize, rejected: usize) -> Vec<usize> {
        let count = self.pool.parts.len();
        let factor = 2_usize.saturating_pow(self.reads_since_grant / READS_PER_DOUBLING);
        let width = LEAST_WIDTH.max(LOCKS_PER_CALLER * callers);
        let wanted = (width.saturating_mul(factor)).saturating_add(self.held_here + rejected);
        let left = count.saturating_sub(wanted).min(self.unchosen.len());
        self.unchosen.split_off(left)
    }

    /// Chooses a lock that a caller of this client has just got. Returns `false` if it was chosen before.
    pub(super) fn choose_held(&mut self, index: usize) -> bool {
        let is_new = self.choose(index);
        self.held_here += usize::from(is_new);
        is_new
    }

    fn choose(&mut self, index: usize) -> bool {
        let position = self.unchosen.iter().position(|&other| other == index);
        position.map(|at| self.unchosen.swap_remove(at)).is_some()
    }

    pub(super) fn on_grant(&mut self) {
        self.reads_since_grant = 0;
    }

    /// Begins the pause before the next read of the locks that have not been chosen.
    pub(super) fn read(&self, engine: &Handle) -> Read {
        let (pool, unchosen) = (Arc::clone(&self.pool), self.unchosen.clone());
        let pause = alarm(engine, pool.now().after(PEEK_INTERVAL));
        async move {
            pause.await.map_err(|_| AcquireError::Closed)?;
            pool.survey(&unchosen).await
        }
        .boxed()
    }

    /// Chooses some of the locks that a read has left `open`. A failed read leaves all of them open.
    pub(super) fn on_read(&mut self, open: Vec<usize>, callers: usize) -> Vec<usize> {
        self.reads_since_grant += 1;
        let new = open.into_iter().filter(|&index| self.choose(index));
        new.take(LOCKS_PER_CALLER * callers).collect()
    }
}
