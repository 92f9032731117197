//! A registry that shares observations about a client among its connections.
//!
//! The broker list is chosen per connection (`connection::view`), which is enough for most
//! libraries. franz-go opens up to five connections per broker id for different request types, and
//! before 1.21 only the first identifies the client. With independent choices its view of the
//! cluster would change on every Metadata response, stalling its producer for seconds. So every
//! shard records the behaviour of such clients.

use std::collections::VecDeque;

use crate::connection::Connection;
use crate::connection::client_library::{Activity, Library, MetadataScope};
use crate::connection::view::ClientHints;
use crate::message::{ClientIdentity, ClientUpdate, Message, Observation, RequestContext};
use crate::turn::Turn;
use thalweg_base::limits::{KNOWN_CLIENTS_MAX, ONE_BROKER_WAIT};
use thalweg_base::{Span, Ticks};
use thalweg_runtime::ConnectionId;
use thalweg_wire::messages::MetadataRequest;
use thalweg_wire::{ApiKey, StrBytes};

use super::Clients;

#[derive(Clone, Copy, Debug)]
struct KnownClient {
    client: ClientIdentity,
    library: Library,
    sees_shards: bool,
    /// The time until which the client sees one broker per node, because it queried all brokers.
    one_broker_until: Ticks,
}

/// The most recently registered clients, at most `KNOWN_CLIENTS_MAX`.
#[derive(Debug, Default)]
pub struct KnownClients(VecDeque<KnownClient>);

impl KnownClients {
    /// Records an observation. Returns true if it is new and must be sent to the other shards.
    pub fn learn(&mut self, update: ClientUpdate, now: Ticks) -> bool {
        let is_new = self.library_of(update.client).is_none();
        let entry = self.entry(update);
        match update.what {
            Observation::Identified => is_new,
            Observation::SeesShards => !std::mem::replace(&mut entry.sees_shards, true),
            Observation::QueriesAllBrokers => {
                // Avoids a broadcast per request from a client that polls every few seconds.
                let is_update = entry.one_broker_until < now + Span(ONE_BROKER_WAIT.0 / 2);
                if is_update {
                    entry.one_broker_until = now + ONE_BROKER_WAIT;
                }
                is_update
            }
        }
    }

    fn entry(&mut self, update: ClientUpdate) -> &mut KnownClient {
        let index = self
            .0
            .iter()
            .position(|entry| entry.client == update.client);
        let index = index.unwrap_or_else(|| {
            if self.0.len() == KNOWN_CLIENTS_MAX {
                // Prefer evicting a client with the same address, so that one host cannot evict all
                // others.
                let mut clients = self.0.iter();
                let oldest =
                    clients.position(|entry| entry.client.address == update.client.address);
                self.0.remove(oldest.unwrap_or(0));
            }
            self.0.push_back(KnownClient {
                client: update.client,
                library: update.library,
                sees_shards: false,
                one_broker_until: Ticks(0),
            });
            self.0.len() - 1
        });
        &mut self.0[index]
    }

    fn find(&self, client: ClientIdentity) -> Option<&KnownClient> {
        self.0.iter().find(|entry| entry.client == client)
    }

    fn library_of(&self, client: ClientIdentity) -> Option<Library> {
        self.find(client).map(|entry| entry.library)
    }

    fn hints_for(&self, client: ClientIdentity, now: Ticks) -> ClientHints {
        let entry = self.find(client);
        entry.map_or_else(ClientHints::default, |entry| ClientHints {
            knows_shards: entry.sees_shards,
            queries_every_broker: now < entry.one_broker_until,
        })
    }
}

fn identity_of(connection: &Connection, client_id: &str) -> ClientIdentity {
    let principal = &connection.access.principal;
    ClientIdentity::new(connection.peer.ip(), principal, client_id)
}

impl Clients {
    /// Records a client observation from another shard.
    pub fn learn(&mut self, update: ClientUpdate, turn: &Turn) {
        self.known_clients.learn(update, turn.now.ticks);
    }

    /// Registers a client that has identified itself in ApiVersions.
    pub fn register_client(
        &mut self,
        id: ConnectionId,
        client_id: Option<&StrBytes>,
        turn: &mut Turn,
    ) {
        self.share_observation(id, client_id, Observation::Identified, turn);
    }

    /// Records what a request reveals about its client. If a connection's first request is not
    /// ApiVersions, identifies the client here; a later ApiVersions does not change that.
    pub fn note_client(
        &mut self,
        context: RequestContext,
        client_id: Option<&StrBytes>,
        turn: &mut Turn,
    ) {
        let Some(connection) = self.connections.get_mut(context.connection) else {
            return;
        };
        let api = context.to.api;
        if matches!(api, ApiKey::SaslHandshake | ApiKey::SaslAuthenticate) {
            return;
        }
        if !connection.view.is_identified() && api != ApiKey::ApiVersions {
            // kafkajs also skips ApiVersions, but connects per host and port. It never uses a
            // flexible version (KIP-482), which distinguishes it from a registered client with the
            // same address and client id.
            let is_flexible = context.to.is_flexible();
            let client_id = client_id.map_or("", |id| id);
            let client = identity_of(connection, client_id);
            let entry = self.known_clients.library_of(client);
            let library = entry.filter(|_| is_flexible).unwrap_or_default();
            connection.view.identify(library, client_id);
        }
        let activity = Activity::of(api);
        connection.view.note(activity);
        if activity == Activity::QueriesAllBrokers {
            self.share_observation(
                context.connection,
                client_id,
                Observation::QueriesAllBrokers,
                turn,
            );
        }
    }

    /// Decides whether the response to this Metadata request lists shards as brokers.
    pub fn decide_view(
        &mut self,
        context: RequestContext,
        request: &MetadataRequest,
        client_id: Option<&StrBytes>,
        turn: &mut Turn,
    ) -> bool {
        let Some(connection) = self.connections.get_mut(context.connection) else {
            return false;
        };
        let hints = if connection.view.library().splits_connections() {
            let client_id = client_id.map_or("", |id| id);
            let client = identity_of(connection, client_id);
            self.known_clients.hints_for(client, turn.now.ticks)
        } else {
            ClientHints::default()
        };
        let subject = MetadataScope::of(request, context.to.version);
        let sees_shards = connection.view.decide(subject, hints);
        if sees_shards {
            self.share_observation(context.connection, client_id, Observation::SeesShards, turn);
        }
        sees_shards
    }

    /// Broadcasts an observation to all shards if the client's other connections need it.
    fn share_observation(
        &mut self,
        id: ConnectionId,
        client_id: Option<&StrBytes>,
        what: Observation,
        turn: &mut Turn,
    ) {
        let Some(connection) = self.connections.get(id) else {
            return;
        };
        let library = connection.view.library();
        // A client that has not logged in must not affect how others are served.
        if !library.splits_connections() || !connection.access.is_authenticated {
            return;
        }
        let client = identity_of(connection, client_id.map_or("", |id| id));
        let update = ClientUpdate {
            client,
            library,
            what,
        };
        if !self.known_clients.learn(update, turn.now.ticks) {
            return;
        }
        // Sent before the reply, so that it precedes the client's next connection.
        for shard in &turn.others {
            turn.mesh_outbox
                .push((*shard, Message::KnownClient(update)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::IpAddr;

    fn update(host: u8, number: usize, what: Observation) -> ClientUpdate {
        let address = IpAddr::from([127, 0, 0, host]);
        ClientUpdate {
            client: ClientIdentity::new(
                address,
                &thalweg_access::Principal::anonymous(),
                &number.to_string(),
            ),
            library: Library::of_software("kgo", "v1.16.1"),
            what,
        }
    }

    #[test]
    fn the_registry_is_bounded_and_has_each_client_once() {
        let mut clients = KnownClients::default();
        let mut register =
            |host, number| clients.learn(update(host, number, Observation::Identified), Ticks(0));

        assert!(register(1, 0));
        assert!(!register(1, 0));
        assert!(register(2, 0));
        for number in 1..=KNOWN_CLIENTS_MAX {
            assert!(register(2, number));
        }

        assert!(!register(1, 0), "another address's");
        assert!(register(2, 0), "the oldest is evicted");
        assert_eq!(clients.0.len(), KNOWN_CLIENTS_MAX);
    }

    #[test]
    fn a_client_that_queries_all_brokers_sees_one_for_the_next_hour() {
        let mut clients = KnownClients::default();
        let query = update(1, 0, Observation::QueriesAllBrokers);
        let minute = |count: u64| Ticks(0) + Span::seconds(60 * count);
        let mut spread = 0;

        for at in 0..100 {
            spread += usize::from(clients.learn(query, minute(at)));
        }

        assert!(spread <= 4, "told to all shards {spread} times");
        assert!(
            clients
                .hints_for(query.client, minute(120))
                .queries_every_broker
        );
        assert!(
            !clients
                .hints_for(query.client, minute(161))
                .queries_every_broker
        );
    }
}
