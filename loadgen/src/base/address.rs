//! A broker's address on the command line.

use std::net::{SocketAddr, ToSocketAddrs};

use thalweg_client::Connector;

/// A resolved address, and the name that the broker's certificate must have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    pub socket: SocketAddr,
    host_port: String,
}

impl Address {
    /// Resolves HOST:PORT to its first address.
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut found = text.to_socket_addrs().map_err(|e| format!("{text}: {e}"))?;
        Ok(Self {
            socket: found
                .next()
                .ok_or_else(|| format!("{text}: no such host"))?,
            host_port: text.to_owned(),
        })
    }

    /// Returns the resolved address, and makes `connector` verify the host name there.
    pub fn register(&self, connector: &Connector) -> SocketAddr {
        connector.remember_host_name(self.socket, &self.host_port);
        self.socket
    }
}
