//! A workspace-hack crate: it has no code, and gives shared dependencies the same features in the
//! broker, the load generator and the simulator.
//!
//! Cargo turns on only the features that the selected packages need. If one feature differs from
//! the last build, it compiles that dependency again, and every crate above it. So all three depend
//! on this empty crate, whose manifest lists the features that only some of them need.
//!
//! `cargo test -p tidy manifests` names a feature that is missing there.
