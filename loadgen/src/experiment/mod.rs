//! Executes the runs of a command: every variant on every broker, in alternating rounds.
//!
//! Must not know: how a result is drawn or written.
//! Start reading at `rounds::Experiment`.

pub mod measure;
pub mod perf_tools;
mod preparation;
pub mod rounds;
pub mod target;
pub mod targets;
