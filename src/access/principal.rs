//! The identity of a client.

use std::fmt;
use std::sync::Arc;

const USER_PREFIX: &str = "User:";

/// An authenticated identity in Kafka's notation, such as `User:alice`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Principal(Arc<str>);

impl Principal {
    /// Creates the principal of the user `name`.
    pub fn user(name: &str) -> Self {
        Self([USER_PREFIX, name].concat().into())
    }

    /// Returns the principal of clients that have not authenticated.
    pub fn anonymous() -> Self {
        Self::user("ANONYMOUS")
    }

    /// Returns the user name, without `User:`.
    pub fn name(&self) -> &str {
        &self.0[USER_PREFIX.len()..]
    }

    /// Returns the principal as ACLs and `super.users` write it.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
