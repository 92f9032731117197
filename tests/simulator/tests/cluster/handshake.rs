//! Tests of the peer handshake: connections without the cluster secret, and probes.

use super::{Cluster, NODES};
use thalweg_base::limits::GREETING_BYTES_MAX;
use thalweg_base::{NodeId, ShardId, Span};
use thalweg_runtime::sim::logged;
use thalweg_shard::testing::{Hello, is_proven};

/// A reflection attack: the client replays one connection's challenge on a second connection.
#[test]
fn a_reflected_proof_is_rejected() {
    let mut cluster = Cluster::formed(94);
    let (node, missing) = (0, 1);
    cluster.kill(missing);
    cluster.advance(Span::seconds(1));
    let hello = |number| Hello {
        from: NodeId(missing as u16),
        to: NodeId(node as u16),
        shard: 0,
        process: 7,
        number,
        has_quorum: false,
        cluster: String::new(),
        generation: 0,
    };

    let [first, second] = [0; 2].map(|_| cluster.connect_as_peer(node));
    cluster.send_frame(first, &hello(1).encode());
    let (challenge, first_proof) = cluster.receive_hello(first);
    cluster.send_frame(second, &hello(challenge.number).encode());
    let (_, reply) = cluster.receive_hello(second);
    cluster.send_frame(first, &reply);
    cluster.send_frame(second, &first_proof);
    cluster.advance(Span::millis(100));

    let is_closed = |end| cluster.closed.contains(end);
    assert!(
        [first, second].iter().all(is_closed),
        "a reflected proof was accepted"
    );
    let machine = cluster.net.world(node).machine(ShardId::ZERO);
    let nodes = machine.and_then(|machine| machine.parts().cluster);
    let links = nodes.expect("the node is clustered").peers.contacts();
    let linked = links.filter(|(_, contact)| contact.link.is_some()).count();
    assert_eq!(linked, NODES - 2);
}

#[test]
fn the_secret_is_rotated_by_rolling_restarts() {
    let mut cluster = Cluster::formed(95);
    for secrets in [
        ("a secret", Some("a new one")),
        ("a new one", Some("a secret")),
        ("a new one", None),
    ] {
        cluster.secrets = secrets;
        for node in 0..NODES {
            cluster.kill(node);
            cluster.boot(node);
            cluster.until("the node rejoins", Cluster::is_healthy);
        }
    }
}

/// The peers dial this node, and must keep doing so after its authentication has failed.
#[test]
fn a_node_with_a_wrong_secret_rejoins_once_it_has_the_right_one() {
    let mut cluster = Cluster::formed(96);
    let last = NODES - 1;
    cluster.kill(last);
    cluster.secrets = ("a wrong one", None);
    let lines = logged(|| {
        cluster.boot(last);
        cluster.advance(Span::seconds(3));
    });
    cluster.kill(last);
    cluster.secrets = ("a secret", None);
    cluster.boot(last);

    cluster.until_healthy();
    let expected = format!("there is no link to node {last}: it has another secret");
    let expected = lines.iter().filter(|line| line.contains(&expected));
    assert_eq!(expected.count(), NODES - 1, "one line of each: {lines:#?}");
}

/// Builds node 0's `Hello` to node 1, as `doctor` sends it.
fn probe_hello(shard: u16) -> Hello {
    Hello {
        from: NodeId(0),
        to: NodeId(1),
        shard,
        process: 77,
        number: 5,
        has_quorum: true,
        cluster: String::new(),
        generation: 0,
    }
}

#[test]
fn a_large_frame_before_the_proof_closes_the_connection_at_its_length() {
    let mut cluster = Cluster::formed(97);
    let [fresh, greeted] = [0; 2].map(|_| cluster.connect_as_peer(1));
    cluster.send_frame(greeted, &probe_hello(0).encode());
    cluster.receive_hello(greeted);

    for end in [fresh, greeted] {
        let length = (GREETING_BYTES_MAX.0 as u32 + 1).to_be_bytes();
        cluster.net.world(1).send(end.1, length.to_vec().into());
    }
    cluster.advance(Span::millis(10));

    assert!(cluster.closed.contains(&fresh) && cluster.closed.contains(&greeted));
}

#[test]
fn each_of_64_shards_answers_the_first_greeting_that_names_it() {
    let mut cluster = Cluster::down_of(98, &[1, 64, 1]);
    cluster.boot(1);
    cluster.advance(Span::seconds(1));

    for shard in 0..64 {
        let end = cluster.connect_as_peer(1);
        let hello = probe_hello(shard);
        cluster.send_frame(end, &hello.encode());

        let (reply, proof) = cluster.receive_hello(end);
        assert_eq!(reply.shard, shard);
        assert!(is_proven(b"a secret", &reply, &hello, &proof));
    }
}

#[test]
fn the_reason_of_a_failing_dial_is_logged_once() {
    let mut cluster = Cluster::down(98, 2);
    let lines = logged(|| {
        cluster.boot(0);
        cluster.boot(1);
        cluster.advance(Span::seconds(8));
    });

    let lines: Vec<_> = lines
        .iter()
        .filter(|it| it.contains("cannot reach node"))
        .collect();
    let reason = "node 2: cannot connect to node-2:9192: connection refused";
    assert_eq!(lines.len(), 2, "one line of each node: {lines:#?}");
    assert!(lines.iter().all(|it| it.contains(reason)), "{lines:#?}");
}
