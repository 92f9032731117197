//! `controller.quorum.bootstrap.servers`, Kafka's newer way to list the quorum.
//!
//! The list has no node ids, and Kafka allows it to be partial. Thalweg needs all nodes at the
//! first startup. So this node finds itself in the list, and derives the other ids from its
//! `node.id`, counting in list order.

use std::net::UdpSocket;

use thalweg_admin::BrokerConfig;
use thalweg_admin::listeners::{ADVERTISED, LISTENERS};
use thalweg_base::NodeId;
use thalweg_base::address::HostPort;
use thalweg_runtime::real::resolve;

use super::topology::{ROLES, has_role};
use super::{controller_listener, separate};

pub const KEY: &str = "controller.quorum.bootstrap.servers";

/// Converts the list to the format of `controller.quorum.voters`. Returns `None` if the node is
/// standalone, or if `process.roles` lacks `controller`: see `separate`.
///
/// # Errors
/// The node ids or this node's entry cannot be determined. The message suggests a fix.
pub fn voters(broker: &BrokerConfig, node: Option<NodeId>) -> Result<Option<String>, String> {
    numbered(broker, node).map_err(|why| {
        format!(
            "{KEY}: {why}; name all nodes in it, in the order of their node.id and without a \
             gap; or each with its number: \
             controller.quorum.voters=1@HOST:PORT,2@HOST:PORT,3@HOST:PORT; for a standalone node, \
             omit both"
        )
    })
}

fn numbered(broker: &BrokerConfig, node: Option<NodeId>) -> Result<Option<String>, String> {
    let list = broker.given(KEY).filter(|list| !list.is_empty());
    let Some(list) = list.filter(|_| has_controller_role(broker)) else {
        return Ok(None);
    };
    let servers: Vec<&str> = list.split(',').map(str::trim).collect();
    let listeners = controller_listener::addresses(broker, LISTENERS);
    let ports: Vec<u16> = listeners.iter().map(|listener| listener.port).collect();
    // Behind a published port, only the advertised address shows which entry is this node.
    let advertised = controller_listener::addresses(broker, ADVERTISED);
    let matches_local = |server: &&str| {
        let local = HostPort::read(server).map_err(|why| format!("{server}: {why}"))?;
        let is_port = ports.is_empty() || ports.contains(&local.port);
        Ok::<bool, String>(advertised.contains(&local) || is_port && is_here(&local.host))
    };
    let local: Vec<bool> = servers
        .iter()
        .map(matches_local)
        .collect::<Result<_, _>>()?;
    let Some(index) = position(&local, node) else {
        return Err(format!(
            "none of {list} is known to be this node{}",
            if ports.is_empty() {
                ""
            } else {
                ": the host must be this machine, and the port that of the controller \
                          listener"
            }
        ));
    };
    if servers.len() == 1 && !separate::is_controller(broker) {
        return Ok(None);
    }
    let local_id = node.map_or(index + 1, |node| usize::from(node.0));
    let first = local_id.checked_sub(index).ok_or_else(|| {
        format!("node.id is {local_id}, and {index} nodes are named before this one")
    })?;
    let numbered = (first..).zip(&servers);
    let numbered: Vec<String> = numbered
        .map(|(id, server)| format!("{id}@{server}"))
        .collect();
    Ok(Some(numbered.join(",")))
}

/// Returns a warning if the list is ignored because this node lacks the controller role.
pub fn note(broker: &BrokerConfig) -> Option<String> {
    let is_idle = broker.given(KEY).is_some() && !has_controller_role(broker);
    is_idle.then(|| {
        format!(
            "{KEY} has no effect: a separate broker needs a data directory that has not run \
             alone; this node stays alone"
        )
    })
}

fn has_controller_role(broker: &BrokerConfig) -> bool {
    has_role(broker.value_of(ROLES).unwrap_or_default(), "controller")
}

/// Returns this node's index in the list. If several entries match, as on one machine without
/// controller listeners, node ids are assumed to count from 1.
fn position(is_local: &[bool], node: Option<NodeId>) -> Option<usize> {
    let mut all = (0..is_local.len()).filter(|position| is_local[*position]);
    let first = all.next()?;
    if all.next().is_none() {
        return Some(first);
    }
    let counted = usize::from(node?.0).checked_sub(1)?;
    (is_local.get(counted) == Some(&true)).then_some(counted)
}

/// Returns true if `host` resolves to an address of this machine.
pub fn is_here(host: &str) -> bool {
    let addresses = resolve(host, 0).unwrap_or_default();
    // Binding an ephemeral port succeeds only on a local address.
    let mut tried = addresses.iter().map(UdpSocket::bind);
    tried.any(|bound| bound.is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config_file::set;

    /// Resolves the voters for a node whose controller listener is on `port`.
    fn read(list: &str, node: u16, port: u16) -> Result<Option<String>, String> {
        let mut broker = BrokerConfig::default();
        let listeners = format!("PLAINTEXT://:9092,CONTROLLER://:{port}");
        for (key, value) in [
            (KEY, list),
            ("listeners", &listeners),
            ("controller.listener.names", "CONTROLLER"),
        ] {
            set(&mut broker, key, value).expect("it is a value");
        }
        voters(&broker, Some(NodeId(node)))
    }

    #[test]
    fn other_node_ids_derive_from_the_local_id_and_list_position() {
        let three = "localhost:19,localhost:29,localhost:39";
        let numbered = |first: u16| {
            let ports = [19, 29, 39];
            let all = (first..).zip(ports);
            let all: Vec<String> = all
                .map(|(id, port)| format!("{id}@localhost:{port}"))
                .collect();
            Ok(Some(all.join(",")))
        };

        assert_eq!(read(three, 1, 19), numbered(1));
        assert_eq!(read(three, 3, 39), numbered(1));
        assert_eq!(read(three, 1, 29), numbered(0));
        assert!(read(three, 0, 29).is_err());
    }

    #[test]
    fn a_list_without_this_node_is_refused_and_one_of_this_node_alone_means_no_cluster() {
        assert_eq!(read("localhost:19", 7, 19), Ok(None));
        for elsewhere in ["localhost:19", "localhost:19,localhost:29", "192.0.2.1:39"] {
            assert!(read(elsewhere, 3, 39).is_err(), "{elsewhere}");
        }
    }

    #[test]
    fn without_a_listener_for_controllers_the_numbers_count_from_one() {
        let mut broker = BrokerConfig::default();
        set(&mut broker, KEY, "localhost:19,localhost:29").expect("a list");

        let voters_for = |node| voters(&broker, Some(NodeId(node)));

        assert_eq!(
            voters_for(2),
            Ok(Some("1@localhost:19,2@localhost:29".to_owned()))
        );
        assert!(voters_for(3).is_err());
        set(&mut broker, "process.roles", "broker").expect("a role");
        assert_eq!(voters(&broker, Some(NodeId(3))), Ok(None));
    }
}
