//! What follows from the reports of several runs: medians, ratios, noise and verdicts.
//!
//! Must not know: how a run is executed, or how a result is drawn.
//! Start reading at `comparison::Comparison`.

pub mod comparison;
pub mod figures;
pub mod merge;
pub mod regression;
pub mod requirement;
pub mod scale;
pub mod search;
mod slow_floors;
pub mod sweep;
#[cfg(test)]
pub mod tests;
pub mod variants;
