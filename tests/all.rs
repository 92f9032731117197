//! The tests of the program `thalweg`.
//!
//!     cargo test --test all serve::    one module
//!
//! They are one program, so that `support` is compiled and the library is linked only once. They
//! share a process, so none may change process-wide state.

mod support;

mod commands;
mod console;
mod console_records;
mod demo;
mod doctor;
mod golden;
mod hostile;
mod inspect;
mod metrics;
mod readme;
mod run_command;
mod secure_init;
mod serve;
mod terminal;
mod top;
mod tuning;
mod versus;
