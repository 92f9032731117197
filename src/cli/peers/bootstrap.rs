//! `controller.quorum.bootstrap.servers`, Kafka's newer way to name the nodes of a cluster.
//!
//! It has addresses and no numbers, and in Kafka it may leave nodes out: they are found in the
//! metadata. Here a first start needs all of them. So this node looks for itself in the list, and
//! its `node.id` gives the others theirs: they count on in the order of the list.

use std::net::UdpSocket;

use crate::admin::BrokerConfig;
use crate::admin::listeners::{ADVERTISED, LISTENERS};
use crate::base::NodeId;
use crate::cli::listen::HostPort;
use crate::runtime::real::resolve;

use super::controller_listener;
use super::topology::{ROLES, has_role};

pub const KEY: &str = "controller.quorum.bootstrap.servers";

/// The same list as `controller.quorum.voters` would have it. None: this node is alone, or leaves
/// the metadata to others in Kafka (`process.roles`), which is not possible here.
///
/// # Errors
/// It does not say which nodes there are, or which of them this one is; and what to write instead.
pub fn voters(broker: &BrokerConfig, node: Option<NodeId>) -> Result<Option<String>, String> {
    numbered(broker, node).map_err(|why| {
        format!(
            "{KEY}: {why}; name all nodes in it, in the order of their node.id and without a gap; \
             or each with its number: \
             controller.quorum.voters=1@HOST:PORT,2@HOST:PORT,3@HOST:PORT; for a node that is \
             alone leave both out"
        )
    })
}

fn numbered(broker: &BrokerConfig, node: Option<NodeId>) -> Result<Option<String>, String> {
    let list = broker.given(KEY).filter(|list| !list.is_empty());
    let Some(list) = list.filter(|_| is_controller(broker)) else {
        return Ok(None);
    };
    let servers: Vec<&str> = list.split(',').map(str::trim).collect();
    let listeners = controller_listener::addresses(broker, LISTENERS);
    let ports: Vec<u16> = listeners.iter().map(|listener| listener.port).collect();
    // Behind a published port, only the advertised address shows which entry is this node.
    let advertised = controller_listener::addresses(broker, ADVERTISED);
    let is_own = |server: &&str| {
        let own = HostPort::read(server).map_err(|why| format!("{server}: {why}"))?;
        let is_port = ports.is_empty() || ports.contains(&own.port);
        Ok::<bool, String>(advertised.contains(&own) || is_port && is_here(&own.host))
    };
    let own: Vec<bool> = servers.iter().map(is_own).collect::<Result<_, _>>()?;
    let Some(place) = place(&own, node) else {
        return Err(format!(
            "none of {list} is known to be this node{}",
            match ports.is_empty() {
                true => "",
                false =>
                    ": the host must be this machine, and the port that of the controller \
                          listener",
            }
        ));
    };
    if servers.len() == 1 {
        return Ok(None);
    }
    let own = node.map_or(place + 1, |node| usize::from(node.0));
    let first = own
        .checked_sub(place)
        .ok_or_else(|| format!("node.id is {own}, and {place} nodes are named before this one"))?;
    let numbered = (first..).zip(&servers);
    let numbered: Vec<String> = numbered
        .map(|(id, server)| format!("{id}@{server}"))
        .collect();
    Ok(Some(numbered.join(",")))
}

/// What is said of a list that names only other nodes.
pub fn note(broker: &BrokerConfig) -> Option<String> {
    let is_idle = broker.given(KEY).is_some() && !is_controller(broker);
    is_idle.then(|| {
        format!(
            "{KEY} has no effect: by process.roles this node leaves the metadata to others, and \
             here each node has its part in them; it stays alone"
        )
    })
}

fn is_controller(broker: &BrokerConfig) -> bool {
    has_role(broker.value_of(ROLES).unwrap_or_default(), "controller")
}

/// Which of the list this node is. Where several could be, as on one machine without listeners for
/// controllers, the numbers count from 1.
fn place(own: &[bool], node: Option<NodeId>) -> Option<usize> {
    let mut all = (0..own.len()).filter(|place| own[*place]);
    let first = all.next()?;
    if all.next().is_none() {
        return Some(first);
    }
    let counted = usize::from(node?.0).checked_sub(1)?;
    (own.get(counted) == Some(&true)).then_some(counted)
}

/// True if this machine has an address of that name.
pub fn is_here(host: &str) -> bool {
    let addresses = resolve(host, 0).unwrap_or_default();
    // Port 0: any that is free.
    let mut tried = addresses.iter().map(UdpSocket::bind);
    tried.any(|bound| bound.is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::config_file::set;

    /// With a listener for controllers on this port.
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
    fn the_others_are_numbered_from_this_nodes_id_and_place() {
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

        let told = |node| voters(&broker, Some(NodeId(node)));

        assert_eq!(
            told(2),
            Ok(Some("1@localhost:19,2@localhost:29".to_owned()))
        );
        assert!(told(3).is_err());
        set(&mut broker, "process.roles", "broker").expect("a role");
        assert_eq!(voters(&broker, Some(NodeId(3))), Ok(None));
    }
}
