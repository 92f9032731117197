//! The logging macros of all crates.
//!
//! They are `tracing`'s, with the target `thalweg::shard::boot` where the module path is
//! `thalweg_shard::boot`. Operators use targets in `RUST_LOG` and as logger names, so targets must
//! not depend on how the code is divided into crates.

pub use tracing;

/// Returns `module_path` with `::` in place of the `_` that follows `thalweg`.
pub const fn target<const N: usize>(module_path: &str) -> [u8; N] {
    let (prefix, rest) = module_path.as_bytes().split_at("thalweg_".len());
    assert!(matches!(prefix, b"thalweg_"));
    let mut target = [0; N];
    let (head, tail) = target.split_at_mut("thalweg::".len());
    head.copy_from_slice(b"thalweg::");
    tail.copy_from_slice(rest);
    target
}

/// Logs an event at `$level` with the calling module's target.
#[macro_export]
macro_rules! log_at {
    ($level:ident, $($event:tt)+) => {{
        const BYTES: [u8; module_path!().len() + 1] = $crate::logging::target(module_path!());
        const TARGET: &str = match std::str::from_utf8(&BYTES) {
            Ok(target) => target,
            Err(_) => panic!("a module path is UTF-8"),
        };
        $crate::logging::tracing::event!(
            target: TARGET, $crate::logging::tracing::Level::$level, $($event)+
        )
    }};
}

/// Logs an event like `tracing::error!`.
#[macro_export]
macro_rules! error {
    ($($event:tt)+) => { $crate::log_at!(ERROR, $($event)+) };
}

/// Logs an event like `tracing::warn!`.
#[macro_export]
macro_rules! warn {
    ($($event:tt)+) => { $crate::log_at!(WARN, $($event)+) };
}

/// Logs an event like `tracing::info!`.
#[macro_export]
macro_rules! info {
    ($($event:tt)+) => { $crate::log_at!(INFO, $($event)+) };
}

/// Logs an event like `tracing::debug!`.
#[macro_export]
macro_rules! debug {
    ($($event:tt)+) => { $crate::log_at!(DEBUG, $($event)+) };
}

/// Logs an event like `tracing::trace!`.
#[macro_export]
macro_rules! trace {
    ($($event:tt)+) => { $crate::log_at!(TRACE, $($event)+) };
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_the_underscore_of_the_crate_name_is_replaced() {
        let target: [u8; 28] = super::target("thalweg_cluster::quorum_log");

        assert_eq!(&target, b"thalweg::cluster::quorum_log");
    }
}
