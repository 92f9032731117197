//! Lets the commands' code run inside the broker, as the user of the console.
//!
//! A command has one identity for the whole process. A worker of the console has that of the
//! request that it serves: within `run_as`, every `Client` of the thread connects as the caller,
//! gives up sooner, and prints nothing. Other threads have no credentials at all.

use std::cell::RefCell;
use std::sync::Arc;

use thalweg_client::ClientSecurity;
use thalweg_console::api::Caller;

thread_local! {
    static CALLER: RefCell<Option<Caller>> = const { RefCell::new(None) };
}

/// Restores the previous caller, even after a panic.
struct Restore(Option<Caller>);

impl Drop for Restore {
    fn drop(&mut self) {
        CALLER.set(self.0.take());
    }
}

/// Runs `work` on this thread as `caller`. To continue on a new thread, pass `current()` to it.
pub(crate) fn run_as<T>(caller: Option<&Caller>, work: impl FnOnce() -> T) -> T {
    let _restore = Restore(CALLER.replace(caller.cloned()));
    work()
}

/// Returns the user of the console for whom this thread works, or `None` in a command.
pub(crate) fn current() -> Option<Caller> {
    CALLER.with_borrow(Clone::clone)
}

/// Returns the security settings of this thread's connections.
pub(crate) fn security() -> Arc<ClientSecurity> {
    current().map_or_else(ClientSecurity::installed, |caller| caller.security)
}
