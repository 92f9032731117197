//! Finds the coordinator of a group or a transactional id.

use crate::{ClientError, Connection, address_of, text};
use thalweg_wire::StrBytes;
use thalweg_wire::messages::FindCoordinatorRequest;

/// The last FindCoordinator version with a single key; later versions are batched.
pub const FIND_VERSION_MAX: i16 = 3;

/// The `key_type` of FindCoordinator.
#[derive(Clone, Copy, Debug)]
pub enum KeyType {
    Group = 0,
    Transaction = 1,
}

/// A broker's response to FindCoordinator.
#[derive(Debug)]
pub enum Lookup {
    /// The coordinator's advertised `HOST:PORT`.
    Found(String),
    /// The error code and message.
    Rejected(i16, Option<StrBytes>),
}

impl Connection {
    /// Sends FindCoordinator for `key`, at a `version` up to `FIND_VERSION_MAX`.
    pub fn find_coordinator(
        &mut self,
        kind: KeyType,
        key: &str,
        version: i16,
    ) -> Result<Lookup, ClientError> {
        let request = FindCoordinatorRequest::default()
            .with_key(text(key))
            .with_key_type(kind as i8);
        let reply = self.call(&request, version)?;
        Ok(match reply.error_code {
            0 => Lookup::Found(address_of(&reply.host, reply.port)),
            code => Lookup::Rejected(code, reply.error_message),
        })
    }
}
