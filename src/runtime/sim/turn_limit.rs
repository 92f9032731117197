//! Fails a test whose shard never returns from a turn.
//!
//! Simulated time stands still during a turn, so no timeout of a test notices an endless loop. A
//! second thread therefore watches the turns in real time. It cannot make the looping thread panic,
//! so it names the test and aborts the process.

use std::io::Write;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

/// The limit allows for an unoptimised build on a busy machine.
const TURN_MAX: Duration = Duration::from_secs(120);
/// Checks are counted instead of time, so that a pause of the whole process is no hang.
const CHECKS: u32 = 20;

thread_local! {
    static LIMIT: TurnLimit = TurnLimit::start(TURN_MAX, abort);
}

/// The limit of one thread's turns. Its watcher ends when this is dropped.
struct TurnLimit {
    /// The number of starts and ends of turns, which is odd during a turn.
    edges: Arc<AtomicU64>,
}

/// A turn of this thread, which ends when this is dropped, also by a panic.
pub(super) struct LimitedTurn;

impl LimitedTurn {
    pub fn begin() -> Self {
        LIMIT.with(TurnLimit::count_edge);
        Self
    }
}

impl Drop for LimitedTurn {
    fn drop(&mut self) {
        LIMIT.with(TurnLimit::count_edge);
    }
}

impl TurnLimit {
    /// Calls `on_hang` with the name of the calling thread if one of its turns exceeds `limit`.
    fn start(limit: Duration, on_hang: impl FnOnce(&str) + Send + 'static) -> Self {
        let edges = Arc::new(AtomicU64::new(0));
        let (watched, thread) = (Arc::downgrade(&edges), std::thread::current());
        std::thread::spawn(move || {
            if await_hang(&watched, limit) {
                on_hang(thread.name().unwrap_or("a thread without a name"));
            }
        });
        Self { edges }
    }

    fn count_edge(&self) {
        self.edges.fetch_add(1, Ordering::Relaxed);
    }
}

/// Returns true when one turn has lasted for `limit`, and false when the thread has ended.
fn await_hang(edges: &Weak<AtomicU64>, limit: Duration) -> bool {
    let (mut seen, mut checks) = (0, 0);
    while checks < CHECKS {
        std::thread::sleep(limit / CHECKS);
        let Some(count) = edges.upgrade().map(|it| it.load(Ordering::Relaxed)) else {
            return false;
        };
        let is_same_turn = count == seen && !count.is_multiple_of(2);
        checks = if is_same_turn { checks + 1 } else { 0 };
        seen = count;
    }
    true
}

fn abort(test: &str) {
    // The test harness captures `eprintln`, and would lose the line in the abort.
    let _ = writeln!(
        std::io::stderr(),
        "{test}: a simulated shard has been in one turn for {TURN_MAX:?}. Run this test alone with \
         --nocapture to see how far it gets."
    );
    std::process::abort()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc::{RecvTimeoutError, channel};

    #[test]
    fn an_endless_turn_is_reported_and_the_time_between_turns_is_not() {
        let (sender, hangs) = channel();
        let on_hang = move |test: &str| _ = sender.send(test.to_owned());
        let limit = TurnLimit::start(Duration::from_millis(20), on_hang);

        let between_turns = hangs.recv_timeout(Duration::from_millis(200));
        limit.count_edge();
        let in_turn = hangs.recv_timeout(Duration::from_secs(60));

        assert_eq!(between_turns, Err(RecvTimeoutError::Timeout));
        assert_eq!(in_turn.ok().as_deref(), std::thread::current().name());
    }
}
