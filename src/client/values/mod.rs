//! Parses the values that flags, configuration files and the console's forms share.

pub mod byte_count;
pub mod duration;
pub mod time;
