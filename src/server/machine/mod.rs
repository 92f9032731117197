//! Fits a broker to its machine.
//!
//! Knows: CPUs, memory, resource limits, drivers, file systems.
//! Must not know: the manifest, listeners, the other nodes.
//! May use: `config_file`.

pub mod driver;
pub(crate) mod memory;
pub(crate) mod requirements;
