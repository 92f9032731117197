//! Parses and resolves `HOST:PORT` addresses, with IPv6 in brackets.

use std::io;
use std::net::SocketAddr;

use crate::runtime::real::resolve;

use super::Failure;

pub use crate::admin::HostPort;

impl HostPort {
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
