//! Clean shutdown of a group member on Ctrl-C or SIGTERM: commits the printed records and leaves
//! the group, so that its partitions are reassigned at once.

use std::thread;
use std::time::Duration;

use crate::Failure;
use thalweg_client::Membership;
use thalweg_runtime::real::Stopper;

/// How long the member may take to shut down by itself. A round waits half a second for records,
/// and takes longer only during a slow rebalance or when the output is blocked.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// Installs signal handlers: the first signal requests shutdown. If the member's own thread is
/// blocked, another leaves the group and ends the process, and a further signal exits at once.
pub fn leave_on_signal(member: &Membership) -> Result<Stopper, Failure> {
    let stopper = Stopper::new().map_err(|error| Failure::unavailable(error.to_string()))?;
    // timeout(1) signals the process and then its process group, so one request can arrive twice.
    Stopper::ignore_repeated_signals(true);
    stopper.on_signals(false);
    let (waiting, leave) = (stopper.clone(), member.leave_handle());
    thread::spawn(move || {
        waiting.await_request();
        thread::sleep(SHUTDOWN_TIMEOUT);
        Stopper::ignore_repeated_signals(false);
        let leaving = waiting.clone();
        thread::spawn(move || {
            leave();
            leaving.end_by_signal();
        });
        // The coordinator may be unresponsive too.
        thread::sleep(SHUTDOWN_TIMEOUT);
        waiting.end_by_signal();
    });
    Ok(stopper)
}
