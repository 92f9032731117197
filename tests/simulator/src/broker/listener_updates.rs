//! Changes and inspects the listeners of a running broker.

use super::configs::{BROKER, SET};
use super::*;

pub const LISTENERS: &str = "listeners";
pub const MAP: &str = "listener.security.protocol.map";
pub const NAMES: (&str, i8, Option<&str>) = (MAP, SET, Some("EXTRA:PLAINTEXT,MORE:PLAINTEXT"));

impl Broker {
    pub fn set_listeners(&mut self, listeners: &str) -> (i16, String) {
        self.edit(BROKER, "1000", &[NAMES, (LISTENERS, SET, Some(listeners))])
    }

    pub fn connect_at(&mut self, port: u16) -> SocketId {
        self.world.connect_at(port).expect("the listener is open")
    }

    /// Returns the one address that Metadata advertises, or `None` if the connection is closed.
    pub fn advertised(&mut self, socket: SocketId) -> Option<(String, i32)> {
        self.send(socket, &MetadataRequest::default(), 9);
        let frame = self.frame_within(socket, TIMEOUT)?;
        let (_, metadata) = client::decode::<MetadataRequest>(9, frame).expect("it decodes");
        let brokers = metadata.brokers.iter();
        let mut advertised: Vec<_> = brokers
            .map(|one| (one.host.to_string(), one.port))
            .collect();
        advertised.dedup();
        assert_eq!(advertised.len(), 1, "{advertised:?}");
        advertised.pop()
    }

    pub fn listeners(&mut self) -> String {
        let configs = self.described(BROKER, "1000");
        let found = configs.iter().find(|one| one.name.as_str() == LISTENERS);
        let value = found.expect("it is described").value.clone();
        value.expect("a value").to_string()
    }

    /// Opens enough connections to `port` for every shard to get some.
    pub fn connect_many(&mut self, port: u16) -> Vec<SocketId> {
        (0..30).map(|_| self.connect_at(port)).collect()
    }
}
