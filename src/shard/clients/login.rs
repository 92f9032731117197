//! The bounds on connections that have not authenticated, and their end.

use std::sync::Arc;

use crate::config::security::ListenerSecurity;
use crate::connection::QuotaKey;
use crate::connection::access::ConnectionAccess;
use thalweg_access::Principal;
use thalweg_access::acl::Permissions;
use thalweg_base::ByteCount;
use thalweg_runtime::{ConnectionId, ListenerId};

use super::Clients;

/// The largest frame before the login, which is Kafka's `sasl.server.max.receive.size`.
const LOGIN_FRAME_BYTES_MAX: ByteCount = ByteCount::kib(512);

/// The most connections per shard that have not logged in. The oldest one makes way for a new one,
/// so that idle sockets cannot lock clients out.
pub const UNAUTHENTICATED_MAX: usize = 4_096;

impl Clients {
    /// Returns the TLS and SASL settings of a listener, if it has any.
    pub(super) fn security_of(&self, listener: ListenerId) -> Option<Arc<ListenerSecurity>> {
        let listener = self.listeners.addresses.listener(listener)?;
        self.security.listeners.get(&listener.name).cloned()
    }

    /// Applies the security of its listener to a new connection.
    pub(super) fn begin_login(
        &mut self,
        id: ConnectionId,
        security: Option<Arc<ListenerSecurity>>,
    ) {
        let Some(security) = security else {
            return self.authenticate(id, Principal::anonymous());
        };
        if let Some(connection) = self.connections.get_mut(id) {
            connection.access = ConnectionAccess::new(Some(security));
            let max = self.frame_bytes_max.min(LOGIN_FRAME_BYTES_MAX);
            connection.inbound.set_max(max);
        }
        self.unauthenticated.insert(id);
        if self.unauthenticated.len() > UNAUTHENTICATED_MAX
            && let Some(oldest) = self.unauthenticated.pop_first()
        {
            let why = "too many connections have not logged in, and it is the oldest";
            self.connections.refuse(oldest, &why, true);
        }
    }

    /// Closes the oldest admitted connection that has not logged in, and returns its quota.
    pub(super) fn close_oldest_login(&mut self) -> Option<QuotaKey> {
        let connections = &mut self.connections;
        let mut waiting = self.unauthenticated.iter();
        let (id, key) =
            waiting.find_map(|id| Some((*id, connections.get_mut(*id)?.quota.take()?)))?;
        self.unauthenticated.remove(&id);
        let why = "the memory for connections is used up, and it has not logged in yet";
        connections.refuse(id, &why, true);
        Some(key)
    }

    /// Completes a connection's login as `principal`.
    pub fn authenticate(&mut self, id: ConnectionId, principal: Principal) {
        self.unauthenticated.remove(&id);
        self.login_memory.set(id, 0);
        if let Some(connection) = self.connections.get_mut(id) {
            let (host, authorizer) = (connection.host(), self.security.authorizer.as_ref());
            connection.access.authenticate(principal, host, authorizer);
            connection.inbound.set_max(self.frame_bytes_max);
        }
    }

    /// Charges the `held` bytes of a connection that has not logged in, and closes the connections
    /// that exceed the budget for logins.
    #[cold]
    pub(super) fn account_login(&mut self, id: ConnectionId, held: usize) {
        let is_open = self.connections.get(id).is_some_and(|it| !it.closing);
        self.login_memory.set(id, if is_open { held } else { 0 });
        while let Some(largest) = self.login_memory.take_excess() {
            let why = "the memory for logins is used up, and its unfinished request is the largest";
            self.connections.refuse(largest, &why, true);
        }
    }

    /// Returns the permissions of a connection's client. A closed connection has none.
    pub fn permissions(&self, id: ConnectionId) -> &Permissions {
        static NOTHING: Permissions = Permissions::Nothing;
        let connection = self.connections.get(id);
        connection.map_or(&NOTHING, |it| &it.access.permissions)
    }
}
