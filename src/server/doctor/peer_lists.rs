//! Compares the list of peers that `doctor` was given with the list of a running node.

use thalweg_base::NodeId;
use thalweg_client::address_of;
use thalweg_runtime::real::resolve;
use thalweg_shard::Peer;

/// Describes each entry in which `theirs`, the list of node `queried`, differs from `ours`. That
/// node's own address is skipped, since it has just responded at the address in `ours`.
pub fn differences(ours: &[Peer], theirs: &[Peer], queried: NodeId) -> Vec<String> {
    let address = |peer: &Peer| address_of(&peer.host, peer.port);
    let mut found = Vec::new();
    for our in ours.iter().filter(|peer| peer.node != queried) {
        let node = our.node.0;
        match theirs.iter().find(|peer| peer.node == our.node) {
            Some(their) if is_same_address(our, their) => {}
            Some(their) => {
                let (there, here) = (address(their), address(our));
                found.push(format!(
                    "node {node} is at {there} there, and at {here} here"
                ));
            }
            None => found.push(format!("node {node} is not in it")),
        }
    }
    for their in theirs {
        if ours.iter().all(|peer| peer.node != their.node) {
            let (node, there) = (their.node.0, address(their));
            found.push(format!("it also has node {node} at {there}"));
        }
    }
    found
}

/// Returns true if both peers have the same port, and hosts that match or resolve alike.
fn is_same_address(one: &Peer, other: &Peer) -> bool {
    let resolved = |peer: &Peer| resolve(&peer.host, peer.port).unwrap_or_default();
    let resolve_alike = || {
        let others = resolved(other);
        resolved(one).iter().any(|it| others.contains(it))
    };
    one.port == other.port && (one.host.eq_ignore_ascii_case(&other.host) || resolve_alike())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peers::read;

    #[test]
    fn a_moved_a_missing_and_an_added_node_are_found_and_another_spelling_is_not() {
        let ours = read("127.0.0.1:1,127.0.0.1:2,127.0.0.1:3").expect("a list");
        let check = |theirs: &str, expected: &[&str]| {
            let theirs = read(theirs).expect("a list");
            assert_eq!(differences(&ours, &theirs, NodeId(1)), expected);
        };

        check("127.0.0.9:1,localhost:2,127.0.0.1:3", &[]);
        let moved = "node 3 is at 127.0.0.2:3 there, and at 127.0.0.1:3 here";
        check("127.0.0.1:1,127.0.0.1:2,127.0.0.2:3", &[moved]);
        let replaced = ["node 3 is not in it", "it also has node 4 at 127.0.0.1:4"];
        check("1@127.0.0.1:1,2@127.0.0.1:2,4@127.0.0.1:4", &replaced);
    }
}
