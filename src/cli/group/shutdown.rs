//! Clean shutdown of a group member on Ctrl-C or SIGTERM: commits the printed records and leaves
//! the group, so that its partitions are reassigned at once.

use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use crate::Failure;
use crate::coordinator::Coordinator;
use thalweg_client::member::GroupMember;
use thalweg_runtime::real::Stopper;

/// How long the member may take to shut down by itself. A round waits half a second for records,
/// and takes longer only during a slow rebalance or when the output is blocked.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// Leaves the group after a signal, even if the member's own thread is blocked.
#[derive(Clone)]
pub struct ShutdownHook {
    stopper: Stopper,
    /// A copy of the member as of its latest JoinGroup.
    member: Arc<Mutex<GroupMember>>,
}

impl ShutdownHook {
    /// Installs signal handlers: the first signal requests shutdown, a second exits at once.
    pub fn start(mut coordinator: Coordinator) -> Result<Self, Failure> {
        let stopper = Stopper::new().map_err(|error| Failure::unavailable(error.to_string()))?;
        stopper.on_signals(false);
        let hook = Self {
            stopper,
            member: Arc::new(Mutex::new(GroupMember::nobody())),
        };
        let waiting = hook.clone();
        thread::spawn(move || {
            waiting.stopper.await_request();
            thread::sleep(SHUTDOWN_TIMEOUT);
            let leaving = waiting.clone();
            thread::spawn(move || {
                leaving.leave(&mut coordinator);
                leaving.end_by_signal();
            });
            // The coordinator may be unresponsive too.
            thread::sleep(SHUTDOWN_TIMEOUT);
            waiting.end_by_signal();
        });
        Ok(hook)
    }

    pub fn is_requested(&self) -> bool {
        self.stopper.is_requested()
    }

    /// Records a newly assigned member id.
    pub fn set_member(&self, member: &GroupMember) {
        *self.member.lock().unwrap_or_else(PoisonError::into_inner) = member.clone();
    }

    /// Sends LeaveGroup once. If that fails, the session expires instead.
    pub fn leave(&self, coordinator: &mut Coordinator) {
        let member = self.member.lock();
        // Release the lock, since the response may be slow.
        let mut member = member.unwrap_or_else(PoisonError::into_inner).clone();
        member.leave(coordinator);
    }

    /// Terminates the process with the received signal. Returns if there was none.
    pub fn end_by_signal(&self) {
        self.stopper.end_by_signal();
    }
}
