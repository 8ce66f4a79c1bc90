//! A deterministic executor for the tasks and timers of a world.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::future::Future;
use std::mem;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, Wake, Waker};

use super::ProcessId;
use crate::clock::Instant;

type TaskId = u64;
type Body = Pin<Box<dyn Future<Output = ()>>>;
/// Each task's process and future. The future is taken out while it is polled.
type Tasks = BTreeMap<TaskId, (Option<ProcessId>, Option<Body>)>;

/// Polls woken tasks in FIFO order.
#[derive(Clone, Default)]
pub(super) struct Executor(Rc<RefCell<Inner>>);

#[derive(Default)]
struct Inner {
    next: u64,
    tasks: Tasks,
    ready: Arc<Ready>,
    sleepers: BTreeMap<(Instant, u64), Waker>,
}

/// The queue of woken tasks or processes. It needs a mutex only because wakers must be `Send`.
#[derive(Default)]
pub(super) struct Ready(Mutex<VecDeque<TaskId>>);

impl Ready {
    pub(super) fn waker(self: Arc<Self>, id: TaskId) -> Waker {
        Waker::from(Arc::new(TaskWaker { id, ready: self }))
    }

    pub(super) fn push(&self, id: TaskId) {
        let mut queue = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if !queue.contains(&id) {
            queue.push_back(id);
        }
    }

    pub(super) fn pop(&self, wanted: impl Fn(TaskId) -> bool) -> Option<TaskId> {
        let mut queue = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let place = queue.iter().position(|&id| wanted(id))?;
        queue.remove(place)
    }
}

struct TaskWaker {
    id: TaskId,
    ready: Arc<Ready>,
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.ready.push(self.id);
    }
}

impl Executor {
    pub(super) fn spawn<F>(&self, process: Option<ProcessId>, future: F) -> Task<F::Output>
    where
        F: Future + 'static,
    {
        let output = Rc::new(RefCell::new(None));
        let place = Rc::clone(&output);
        let body: Body = Box::pin(async move {
            let outcome = future.await;
            *place.borrow_mut() = Some(outcome);
        });
        let mut inner = self.0.borrow_mut();
        inner.next += 1;
        let id = inner.next;
        inner.tasks.insert(id, (process, Some(body)));
        inner.ready.push(id);
        Task {
            id,
            output,
            executor: self.clone(),
        }
    }

    /// Polls the first woken task whose process is not frozen. Returns `false` if there is no such task.
    pub(super) fn poll_one(&self, frozen: impl Fn(ProcessId) -> bool) -> bool {
        let (id, body, ready) = {
            let mut inner = self.0.borrow_mut();
            let ready = Arc::clone(&inner.ready);
            let may_run = |id| match inner.tasks.get(&id) {
                Some((Some(process), _)) => !frozen(*process),
                _ => true,
            };
            let Some(id) = ready.pop(may_run) else {
                return false;
            };
            let body = inner.tasks.get_mut(&id).and_then(|(_, body)| body.take());
            (id, body, ready)
        };
        // A task may be woken after it was dropped.
        let Some(mut body) = body else { return true };
        let waker = ready.waker(id);
        let poll = body.as_mut().poll(&mut Context::from_waker(&waker));
        let mut inner = self.0.borrow_mut();
        match poll {
            Poll::Pending => {
                if let Some((_, place)) = inner.tasks.get_mut(&id) {
                    *place = Some(body);
                }
            }
            Poll::Ready(()) => {
                inner.tasks.remove(&id);
            }
        }
        true
    }

    pub(super) fn sleep(&self, until: Instant) -> Sleep {
        Sleep {
            until,
            place: None,
            executor: self.clone(),
        }
    }

    pub(super) fn tasks(&self) -> usize {
        self.0.borrow().tasks.len()
    }

    pub(super) fn next_sleeper(&self) -> Option<Instant> {
        let inner = self.0.borrow();
        inner.sleepers.keys().next().map(|(until, _)| *until)
    }

    pub(super) fn wake_sleepers(&self, now: Instant) {
        loop {
            let mut inner = self.0.borrow_mut();
            match inner.sleepers.first_entry() {
                Some(first) if first.key().0 <= now => {
                    let waker = first.remove();
                    drop(inner);
                    waker.wake();
                }
                _ => return,
            }
        }
    }

    /// Drops the tasks whose process matches `over`.
    pub(super) fn end(&self, over: impl Fn(Option<ProcessId>) -> bool) {
        let mut inner = self.0.borrow_mut();
        let tasks = mem::take(&mut inner.tasks).into_iter();
        let (ended, others): (Tasks, Tasks) = tasks.partition(|(_, (process, _))| over(*process));
        inner.tasks = others;
        // The tasks' destructors may re-enter the executor.
        drop(inner);
        drop(ended);
    }
}

/// A task of a world. Dropping the handle does not cancel the task.
pub struct Task<T> {
    id: TaskId,
    output: Rc<RefCell<Option<T>>>,
    executor: Executor,
}

impl<T> Task<T> {
    /// Takes the task's output, if it has ended.
    #[must_use]
    pub fn take(&self) -> Option<T> {
        self.output.borrow_mut().take()
    }

    /// Whether the task has ended and its output has not been taken yet.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        self.output.borrow().is_some()
    }

    /// Drops the task's future, and its output if that has not been taken.
    pub fn cancel(self) {
        let task = self.executor.0.borrow_mut().tasks.remove(&self.id);
        // The task's destructor may re-enter the executor.
        drop(task);
        drop(self.take());
    }
}

/// A future that completes at a time of the world's clock.
pub struct Sleep {
    until: Instant,
    /// This future's key in `sleepers`, set by the first poll. When the timer fires, the executor removes that entry.
    place: Option<(Instant, u64)>,
    executor: Executor,
}

impl Future for Sleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let executor = self.executor.clone();
        let mut inner = executor.0.borrow_mut();
        let place = match self.place {
            Some(place) if !inner.sleepers.contains_key(&place) => return Poll::Ready(()),
            Some(place) => place,
            None => {
                inner.next += 1;
                (self.until, inner.next)
            }
        };
        self.place = Some(place);
        inner.sleepers.insert(place, context.waker().clone());
        Poll::Pending
    }
}

impl Drop for Sleep {
    fn drop(&mut self) {
        if let Some(place) = self.place {
            self.executor.0.borrow_mut().sleepers.remove(&place);
        }
    }
}
