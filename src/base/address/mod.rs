//! Parses and resolves `HOST:PORT` addresses, with IPv6 in brackets.

pub mod overlap;

use std::io;
use std::net::{SocketAddr, ToSocketAddrs};

use crate::failure::Failure;

/// A parsed `HOST:PORT`. An IPv6 host is stored without brackets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostPort {
    pub host: String,
    pub port: u16,
}

impl HostPort {
    /// Parses `HOST:PORT`. An IPv6 host must be in brackets.
    ///
    /// # Errors
    /// A description of the syntax error.
    pub fn read(text: &str) -> Result<Self, &'static str> {
        if text.contains("://") || text.contains(',') {
            return Err("one address is wanted here, without a name");
        }
        let (host, port) = text.rsplit_once(':').ok_or("no port")?;
        let port = port.parse();
        let port = port.map_err(|_| "the port is not a number below 65536")?;
        let host = match host.strip_prefix('[') {
            Some(rest) => rest.strip_suffix(']').ok_or("unclosed bracket")?,
            None if host.contains(':') => return Err("IPv6 without brackets"),
            None => host,
        };
        if host.is_empty() {
            return Err("no host");
        }
        Ok(Self {
            host: host.to_owned(),
            port,
        })
    }

    /// Parses `HOST:PORT`. The error message names `flag`.
    pub fn parse(text: &str, flag: &str) -> Result<Self, Failure> {
        Self::read(text)
            .map_err(|what| Failure::usage(format!("{flag} {text}: {what}; write it as HOST:PORT")))
    }

    /// Resolves the host to at least one address, IPv4 first.
    pub fn resolve(&self) -> io::Result<Vec<SocketAddr>> {
        resolve(&self.host, self.port)
    }

    /// Resolves an address to listen on. The error message suggests changing `flag`.
    pub fn resolve_own(&self, flag: &str) -> Result<Vec<SocketAddr>, Failure> {
        self.resolve().map_err(|error| {
            Failure::unavailable(format!(
                "{flag} {}: {error}; choose a name or an address of this machine with {flag}",
                self.host
            ))
        })
    }
}

/// Resolves a host to all of its addresses, IPv4 first.
///
/// # Errors
/// The resolver's error, or `NotFound` if there is no address.
pub fn resolve(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    let mut addresses: Vec<SocketAddr> = (host, port).to_socket_addrs()?.collect();
    addresses.sort_by_key(SocketAddr::is_ipv6);
    addresses.dedup();
    if addresses.is_empty() {
        Err(io::Error::new(io::ErrorKind::NotFound, "no address"))
    } else {
        Ok(addresses)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(text: &str) -> Option<(String, u16)> {
        HostPort::parse(text, "--listen")
            .ok()
            .map(|parsed| (parsed.host, parsed.port))
    }

    #[test]
    fn names_and_addresses_are_split_at_the_port() {
        assert_eq!(
            check("localhost:9092"),
            Some(("localhost".to_owned(), 9092))
        );
        assert_eq!(check("[::1]:9092"), Some(("::1".to_owned(), 9092)));
    }

    #[test]
    fn an_invalid_address_is_rejected_with_the_expected_format() {
        for bad in [
            "localhost",
            ":9092",
            "::1:9092",
            "[::1:9092",
            "host:port",
            "host:99999",
            "INSIDE://:9092",
            "a:1,b:2",
        ] {
            let failure = HostPort::parse(bad, "--listen").expect_err(bad);
            assert!(failure.message.contains("HOST:PORT"), "{}", failure.message);
            assert_eq!(failure.code, 2);
        }
    }

    #[test]
    fn a_wildcard_is_never_advertised() {
        let concrete = |text| HostPort::parse(text, "--listen").unwrap().concrete_host();

        assert_eq!(concrete("0.0.0.0:1"), None);
        assert_eq!(concrete("[::]:1"), None);
        assert_eq!(concrete("localhost:1"), Some("localhost".to_owned()));
    }
}
