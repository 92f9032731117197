//! Observes one run, and decides when a broker is ready for it.
//!
//! Must not know: reports, or the other runs of a command.
//! Start reading at `observer::RunObserver`.

pub mod java;
pub mod latency_step;
pub mod observer;
pub mod record_times;
pub mod replay;
pub mod saturation;
pub mod segments;
pub mod steady_state;
pub mod timeline;
pub mod warm_up;
