//! Server: runs the shards on a real driver.
//!
//! Knows: that `Shard` is the state machine of the event loop.
//! Must not know: flags, files, how a shard is configured.
//! May use: `runtime`, `shard`. Used by: `cli`.
//!
//! The event loop is generic, so it is compiled in the crate that names its state machine. With
//! this crate, it gets full optimisation while the much larger `cli` is built quickly.
//! Start reading at `run`.

use thalweg_runtime::Boot;
use thalweg_runtime::real::{Config, Driver, RunError, ZeroCopyMode, run_with};
use thalweg_shard::{Shard, ShardConfig};

/// Opens each shard with its entry of `shards`, and runs them until all have stopped. Returns the
/// largest exit code.
///
/// # Errors
/// See `thalweg_runtime::real::run_on`.
#[inline(never)]
pub fn run(
    driver: Driver,
    zero_copy: ZeroCopyMode,
    config: Config,
    shards: Vec<ShardConfig>,
) -> Result<u8, RunError> {
    let open = move |boot: Boot<'_>| {
        let config = shards[usize::from(boot.shard.0)].clone();
        Shard::open(boot, config)
    };
    run_with(driver, zero_copy, config, open)
}
