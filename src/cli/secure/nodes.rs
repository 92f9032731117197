//! The nodes of the cluster: their hosts, ids and ports.

use std::net::IpAddr;

use thalweg_tls::authority::is_valid_host;

use super::NodeFlags;
use crate::Failure;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    /// The position in the list, counting from 1.
    pub id: usize,
    /// A name in lower case, or an address. IPv6 has no brackets.
    pub host: String,
    pub port: u16,
    pub peer_port: u16,
}

impl Node {
    /// Returns the name of the node's directory and certificate.
    pub fn name(&self) -> String {
        format!("node-{}", self.id)
    }

    pub fn address(&self, port: u16) -> String {
        thalweg_client::address_of(&self.host, port)
    }

    pub fn is_loopback(&self) -> bool {
        thalweg_server::peers::is_loopback(&self.host)
    }

    /// Returns the other nodes on the same machine.
    pub fn colocated<'a>(&'a self, nodes: &'a [Self]) -> impl Iterator<Item = &'a Self> {
        let others = nodes.iter().filter(|other| other.id != self.id);
        others.filter(|other| other.host == self.host || other.is_loopback() && self.is_loopback())
    }
}

/// Appends the node that `text` describes, and returns it.
pub fn append(nodes: &mut Vec<Node>, text: &str, flags: &NodeFlags) -> Result<Node, Failure> {
    let node = next(nodes, text.trim(), [flags.port, flags.peer_port]);
    let node = node.map_err(|why| Failure::usage(format!("the host '{text}' {why}")))?;
    nodes.push(node.clone());
    Ok(node)
}

/// Formats the nodes for `parse`.
pub fn format(nodes: &[Node]) -> String {
    let line = |node: &Node| format!("{}:{}\n", node.address(node.port), node.peer_port);
    nodes.iter().map(line).collect()
}

pub fn parse(text: &str) -> Result<Vec<Node>, String> {
    let mut nodes = Vec::new();
    for line in text.split_whitespace() {
        nodes.push(next(&nodes, line, [0, 0]).map_err(|why| format!("'{line}' {why}"))?);
    }
    match nodes.is_empty() {
        true => Err("it lists no node".to_owned()),
        false => Ok(nodes),
    }
}

/// Parses `HOST[:PORT[:PEER_PORT]]`. A missing port is the first from its default on that no other
/// node of the machine has.
fn next(nodes: &[Node], text: &str, defaults: [u16; 2]) -> Result<Node, String> {
    let (host, ports) = split(text).ok_or(
        "is not HOST, HOST:PORT or HOST:PORT:PEER_PORT, with a DNS name or an address; put IPv6 \
         in brackets",
    )?;
    if host.parse().is_ok_and(|it: IpAddr| it.is_unspecified()) {
        return Err("is a wildcard; use the name by which clients reach the node".to_owned());
    }
    let mut node = Node {
        id: nodes.len() + 1,
        host: host.to_ascii_lowercase(),
        port: 0,
        peer_port: 0,
    };
    if nodes
        .iter()
        .any(|it| it.is_loopback() != node.is_loopback())
    {
        return Err("mixes loopback with other hosts, which cannot reach it".to_owned());
    }
    let colocated = node.colocated(nodes);
    let mut taken: Vec<u16> = colocated.flat_map(|it| [it.port, it.peer_port]).collect();
    let mut assign = |index: usize| {
        let free = (defaults[index]..=u16::MAX).find(|port| !taken.contains(port));
        match ports.get(index).copied().or(free) {
            None | Some(0) => Err("needs ports from 1 to 65535".to_owned()),
            Some(port) if taken.contains(&port) => Err(format!("uses the port {port} again")),
            Some(port) => {
                taken.push(port);
                Ok(port)
            }
        }
    };
    (node.port, node.peer_port) = (assign(0)?, assign(1)?);
    Ok(node)
}

fn split(text: &str) -> Option<(&str, Vec<u16>)> {
    let (host, rest) = match text.strip_prefix('[') {
        Some(bracketed) => bracketed.split_once(']')?,
        None => text.split_at(text.find(':').unwrap_or(text.len())),
    };
    let mut parts = rest.split(':');
    let is_separated = parts.next() == Some("");
    let ports: Vec<u16> = parts.map(|it| it.parse().ok()).collect::<Option<_>>()?;
    let is_valid = is_separated && ports.len() <= 2 && is_valid_host(host) && !host.ends_with('.');
    is_valid.then_some((host, ports))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(hosts: &str) -> Result<String, String> {
        let mut nodes = Vec::new();
        for host in hosts.split(',') {
            nodes.push(next(&nodes, host, [9092, 9192])?);
        }
        assert_eq!(parse(&format(&nodes)).as_ref(), Ok(&nodes));
        Ok(format(&nodes).trim().replace('\n', " "))
    }

    #[test]
    fn nodes_on_one_machine_get_different_ports() {
        for (hosts, expected) in [
            ("a,B,a", "a:9092:9192 b:9092:9192 a:9093:9193"),
            ("a:1,a:2:3,a", "a:1:9192 a:2:3 a:9092:9193"),
            ("localhost,[::1]", "localhost:9092:9192 [::1]:9093:9193"),
        ] {
            assert_eq!(check(hosts).as_deref(), Ok(expected));
        }
    }

    #[test]
    fn hosts_that_cannot_work_are_refused() {
        for hosts in [
            "",
            "a b",
            "é",
            "*.a",
            "a:",
            "a:x",
            "a:0",
            "a:1:1",
            "a:1:2:3",
            "a:1,a:1",
            "::1",
            "[::1]1",
            "0.0.0.0",
            "a,localhost",
            "SSL://a:1",
        ] {
            assert!(check(hosts).is_err(), "{hosts}");
        }
    }
}
