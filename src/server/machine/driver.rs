//! Selects the I/O driver from `--driver` and the machine's capabilities.

use thalweg_admin::BrokerConfig;
use thalweg_base::ByteCount;
use thalweg_base::failure::Failure;
use thalweg_base::limits::{LOCKED_MEMORY_BYTES_MIN, OPEN_FILES_URING_MIN};
use thalweg_runtime::probe::{self, Limits, Refused};
use thalweg_runtime::real::{Driver, ZeroCopyMode};

/// The warning for falling back from io_uring to `Driver::Threads`.
pub(crate) const FALLBACK_WARNING: &str =
    "the broker runs without io_uring, on threads: as durable, but slower and with more CPU time";

/// The driver on glommio, if this build has it.
#[cfg(feature = "glommio")]
const GLOMMIO: Option<Driver> = Some(thalweg_glommio::DRIVER);
#[cfg(not(feature = "glommio"))]
const GLOMMIO: Option<Driver> = None;

/// The value of the `driver` config.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DriverChoice {
    /// The fastest driver that the machine supports.
    Auto,
    Only(Driver),
    /// The driver on glommio, which a build may lack.
    Glommio,
}

/// Reads `zero.copy.send`.
pub(crate) fn zero_copy_mode(broker: &BrokerConfig) -> ZeroCopyMode {
    match broker.value_of("zero.copy.send").map(str::trim) {
        Some("on") => ZeroCopyMode::On,
        Some("off") => ZeroCopyMode::Off,
        _ => ZeroCopyMode::Auto,
    }
}

impl DriverChoice {
    pub fn of(broker: &BrokerConfig) -> Self {
        match broker.value_of("driver").map(str::trim) {
            Some("uring") => Self::Only(Driver::Uring),
            Some("threads") => Self::Only(Driver::Threads),
            Some("glommio") => Self::Glommio,
            _ => Self::Auto,
        }
    }

    /// Probes the machine and picks the driver. `Auto` logs the reason if it falls back to threads.
    pub fn settle(self, limits: Limits) -> Result<Driver, Failure> {
        let wanted = match self {
            Self::Only(Driver::Threads) => return Ok(Driver::Threads),
            Self::Auto => Driver::Uring,
            Self::Only(driver) => driver,
            Self::Glommio => GLOMMIO.ok_or_else(|| {
                Failure::config(
                    "this binary was built without the driver glommio: build one with `cargo \
                     install --locked --path . --features glommio`, or choose another --driver",
                )
            })?,
        };
        match missing(limits, probe::ring) {
            None => Ok(wanted),
            Some(reason) if self == Self::Auto => {
                thalweg_base::warn!("{FALLBACK_WARNING}; {reason}");
                Ok(Driver::Threads)
            }
            Some(reason) => Err(Failure::unavailable(reason)),
        }
    }
}

/// Returns why io_uring is unavailable and how to fix that, or `None` if it works.
fn missing(limits: Limits, ring: impl FnOnce() -> Result<(), Refused>) -> Option<String> {
    let too_few = |count: &u64| *count < OPEN_FILES_URING_MIN;
    if let Some(count) = limits.open_files.soft.filter(too_few) {
        return Some(format!(
            "{count} open files are allowed and io_uring needs at least {OPEN_FILES_URING_MIN}: \
             raise the limit (ulimit -n 65536; LimitNOFILE=65536 in a systemd unit; docker run \
             --ulimit nofile=65536)"
        ));
    }
    let too_little = |bytes: &u64| *bytes < LOCKED_MEMORY_BYTES_MIN.0;
    match limits.locked_memory.soft.filter(too_little) {
        Some(bytes) => Some(format!(
            "{} of locked memory are allowed and io_uring needs at least \
             {LOCKED_MEMORY_BYTES_MIN}: raise the limit (ulimit -l 8192; LimitMEMLOCK=8M in a \
             systemd unit; docker run --ulimit memlock=8388608)",
            ByteCount(bytes)
        )),
        None => ring().err().map(|refused| refused.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thalweg_runtime::probe::Limit;

    #[test]
    fn an_unmet_io_uring_requirement_is_reported_with_its_remedy() {
        let limit = |soft| Limit { soft, hard: soft };
        let limits = |files, bytes| Limits {
            locked_memory: limit(bytes),
            open_files: limit(files),
        };
        let (errno, sysctl) = (1, None);
        let refused = || Err(Refused { errno, sysctl });

        let locked = missing(limits(None, Some(64 << 10)), || Ok(())).expect("64 KiB are too few");
        let few = missing(limits(Some(100), None), || Ok(())).expect("100 are too few");
        let forbidden = missing(limits(None, None), refused).expect("it is refused");

        assert!(locked.contains("ulimit -l"), "{locked}");
        assert!(few.contains("ulimit -n"), "{few}");
        assert!(
            forbidden.contains("seccomp=tuning/seccomp.json"),
            "{forbidden}"
        );
        assert_eq!(missing(limits(Some(256), Some(8 << 20)), || Ok(())), None);
    }
}
