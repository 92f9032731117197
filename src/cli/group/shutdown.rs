//! Clean shutdown of a group member on Ctrl-C or SIGTERM: commits the printed records and leaves
//! the group, so that its partitions are reassigned at once.

use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use crate::Failure;
use crate::client::text;
use crate::coordinator::Coordinator;
use thalweg_runtime::real::Stopper;
use thalweg_wire::messages::LeaveGroupRequest;

/// The last LeaveGroup version without the fields of KIP-345.
const LEAVE_VERSION: i16 = 2;
/// How long the member may take to shut down by itself. A round waits half a second for records,
/// and takes longer only during a slow rebalance or when the output is blocked.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// Leaves the group after a signal, even if the member's own thread is blocked.
#[derive(Clone)]
pub struct ShutdownHook {
    stopper: Stopper,
    /// The current member id; empty before the coordinator assigns one.
    member_id: Arc<Mutex<String>>,
}

impl ShutdownHook {
    /// Installs signal handlers: the first signal requests shutdown, a second exits at once.
    pub fn start(mut coordinator: Coordinator) -> Result<Self, Failure> {
        let stopper = Stopper::new().map_err(|error| Failure::unavailable(error.to_string()))?;
        stopper.on_signals(false);
        let hook = Self {
            stopper,
            member_id: Arc::default(),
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
    pub fn set_member_id(&self, member_id: &str) {
        member_id.clone_into(
            &mut self
                .member_id
                .lock()
                .unwrap_or_else(PoisonError::into_inner),
        );
    }

    /// Sends LeaveGroup once. If that fails, the session expires instead.
    pub fn leave(&self, coordinator: &mut Coordinator) {
        let member_id = self.member_id.lock();
        // Release the lock, since the response may be slow.
        let member_id = member_id.unwrap_or_else(PoisonError::into_inner).clone();
        if member_id.is_empty() {
            return;
        }
        let request = LeaveGroupRequest::default()
            .with_group_id(coordinator.group_id())
            .with_member_id(text(&member_id));
        let _ = coordinator.call_once(&request, LEAVE_VERSION, |reply| reply.error_code);
    }

    /// Terminates the process with the received signal. Returns if there was none.
    pub fn end_by_signal(&self) {
        self.stopper.end_by_signal();
    }
}
