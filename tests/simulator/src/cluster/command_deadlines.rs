//! Admin requests that reach a node without a controller, or that time out.
//!
//! A command takes effect before its deadline or never.
