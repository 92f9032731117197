//! Turns Ctrl-C and SIGTERM into a request to stop, so that a command can report and clean up.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};

use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::flag;

static IS_INTERRUPTED: LazyLock<Arc<AtomicBool>> = LazyLock::new(Arc::default);

/// Makes the first signal set `is_interrupted`. The second one ends the process.
pub fn catch_signals() -> Result<(), String> {
    for signal in [SIGINT, SIGTERM] {
        flag::register_conditional_default(signal, IS_INTERRUPTED.clone())
            .and_then(|_| flag::register(signal, IS_INTERRUPTED.clone()))
            .map_err(|error| format!("cannot handle signals: {error}"))?;
    }
    Ok(())
}

pub fn is_interrupted() -> bool {
    IS_INTERRUPTED.load(Ordering::Relaxed)
}

/// Fails if the command is interrupted, and so must begin nothing new.
pub fn check_interrupt() -> Result<(), String> {
    if is_interrupted() {
        return Err("interrupted".to_owned());
    }
    Ok(())
}
