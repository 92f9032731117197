//! What load is wanted: the settings of flags, files and presets, and their variations.
//!
//! Must not know: which broker takes the load, or how a run is observed.
//! Start reading at `settings::Settings`.

pub mod parts;
pub mod payload;
pub mod presets;
pub mod settings;
pub mod topic;
pub mod values;
pub mod variation;
