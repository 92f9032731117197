//! Tests of encrypted peer links: their start, mixed clusters, and attempts to downgrade them.

use super::{Cluster, NODES};
use thalweg_base::{NodeId, ShardId, Span};
use thalweg_runtime::sim::{SimulatedTls, logged};
use thalweg_shard::testing::HEARTBEAT;
use thalweg_shard::testing::{Hello, Purpose, Transcript, prove};
use thalweg_shard::{HandshakeProbe, ProbeResult};

const SECRET: &[u8] = b"a secret";

/// Returns node 0's hello to node 1, which offers TLS.
fn hello() -> Hello {
    let mut hello = Hello {
        from: NodeId(0),
        to: NodeId(1),
        shard: 0,
        process: 77,
        number: 5,
        has_quorum: false,
        cluster: String::new(),
        generation: 0,
    };
    hello.offer_tls();
    hello
}

fn session_proof(prover: &Hello, other: &Hello, exporter: &[u8; 32]) -> [u8; 32] {
    let transcript = Transcript {
        prover,
        other,
        purpose: Purpose::Link,
        exporter,
    };
    transcript.prove(SECRET)
}

fn count(lines: &[String], text: &str) -> usize {
    lines.iter().filter(|line| line.contains(text)).count()
}

#[test]
fn every_connection_of_an_encrypted_cluster_is_secured_and_replicates() {
    let mut cluster = Cluster::encrypted(501, 2, &[]);

    let lines = logged(|| {
        (0..NODES).for_each(|node| cluster.boot(node));
        cluster.until_healthy();
        cluster.create_topic(0, super::scripted::TOPIC, 1);
        cluster.until_healthy();
        cluster.produce("one");
    });

    cluster.check_everywhere(&["one"]);
    for node in 0..NODES {
        assert_eq!(cluster.links(node), 4);
        // Shard 0 has two connections to each node.
        assert!(cluster.tls_handshakes(node) >= 6);
    }
    assert_eq!(count(&lines, "not encrypted"), 0, "{lines:#?}");
    assert_eq!(count(&lines, "refused at the port"), 0, "{lines:#?}");
}

#[test]
fn encryption_is_switched_on_and_off_node_by_node_with_a_warning_meanwhile() {
    let mut cluster = Cluster::formed(502);
    let switch = |cluster: &mut Cluster, node: usize| {
        if !cluster.encrypting.remove(&node) {
            cluster.encrypting.insert(node);
        }
        let before = cluster.tls_handshakes(node);
        let lines = logged(|| {
            cluster.kill(node);
            cluster.boot(node);
            cluster.until_healthy();
            cluster.until("it has its links", |cluster| cluster.links(node) == 2);
        });
        let warnings = count(&lines, "is not encrypted");
        (cluster.tls_handshakes(node) > before, warnings)
    };

    assert_eq!(switch(&mut cluster, 1), (false, 2));
    assert_eq!(switch(&mut cluster, 0), (true, 1));
    assert_eq!(switch(&mut cluster, 2), (true, 0));
    assert_eq!(switch(&mut cluster, 1), (false, 2));
}

#[test]
fn the_secret_of_encrypted_links_is_rotated_by_rolling_restarts() {
    let mut cluster = Cluster::encrypted(503, 1, &[0, 1]);
    for secrets in [
        ("a secret", Some("a new one")),
        ("a new one", Some("a secret")),
        ("a new one", None),
    ] {
        cluster.secrets = secrets;
        for node in [1, 0] {
            cluster.kill(node);
            cluster.boot(node);
            cluster.until("they link", |it| it.links(0) == 1 && it.links(1) == 1);
        }
    }
}

#[test]
fn a_relay_with_a_tls_session_to_each_node_is_refused_and_the_link_comes_up_without_it() {
    let mut cluster = Cluster::encrypted(504, 1, &[1]);
    cluster.net.has_tls_relay = true;

    let lines = logged(|| {
        cluster.boot(0);
        for _ in 0..500 {
            cluster.advance(Span::millis(1));
            assert_eq!([cluster.links(0), cluster.links(1)], [0, 0]);
        }
    });

    assert_eq!(count(&lines, "a proxy between the nodes"), 1, "{lines:#?}");
    cluster.net.has_tls_relay = false;
    cluster.until("they link", |cluster| cluster.links(0) == 1);
}

#[test]
fn after_two_offers_of_tls_only_the_proof_for_this_session_is_accepted() {
    let mut cluster = Cluster::encrypted(505, 1, &[1]);
    let (other, _) = cluster.greet(&hello(), SimulatedTls::Anonymous);
    let foreign = cluster.net.world(1).exporter(other.1).expect("it is open");

    for attempt in ["plaintext", "other session", "reflected", "right"] {
        let (end, reply) = cluster.greet(&hello(), SimulatedTls::Anonymous);
        let exporter = cluster.net.world(1).exporter(end.1).expect("it is open");
        let of_acceptor = session_proof(&reply, &hello(), &exporter);
        let proof = match attempt {
            "plaintext" => prove(SECRET, &hello(), &reply),
            "other session" => session_proof(&hello(), &reply, &foreign),
            "reflected" => of_acceptor,
            _ => session_proof(&hello(), &reply, &exporter),
        };
        cluster.send_frame(end, &proof);
        cluster.advance(Span::millis(50));

        let is_right = attempt == "right";
        assert_eq!(cluster.closed.contains(&end), !is_right, "{attempt}");
        assert_eq!(cluster.links(1), usize::from(is_right), "{attempt}");
        // The acceptor proves nothing about a session to a dialler that has not.
        let response = cluster.take_frame(end).map(|frame| frame.to_vec());
        assert_eq!(response, is_right.then(|| of_acceptor.to_vec()));
    }
}

#[test]
fn a_mark_that_was_removed_from_either_hello_invalidates_the_plaintext_proof() {
    let mut cluster = Cluster::encrypted(506, 1, &[1]);
    let unmarked = |hello: &Hello| Hello {
        number: hello.number & u128::from(u64::MAX),
        ..hello.clone()
    };
    let (end, reply) = cluster.greet(&unmarked(&hello()), SimulatedTls::Anonymous);
    assert!(
        reply.offers_tls(),
        "the mark does not depend on the dialler"
    );

    cluster.send_frame(end, &prove(SECRET, &hello(), &unmarked(&reply)));
    cluster.advance(Span::millis(50));

    assert!(cluster.closed.contains(&end));
    assert_eq!(cluster.links(1), 0);
}

#[test]
fn plaintext_or_a_failure_in_place_of_tls_is_refused_with_its_cause() {
    let mut cluster = Cluster::encrypted(507, 1, &[1]);
    let mut ends = Vec::new();

    let lines = logged(|| {
        let fails = SimulatedTls::Fails("no common cipher".to_owned());
        ends.extend([SimulatedTls::NotTls, fails].map(|it| cluster.greet(&hello(), it).0));
        // A frame that arrives with the hello has not passed TLS.
        for _ in 0..8 {
            let end = cluster.connect_as_peer(1);
            let greeting = hello().encode();
            let length = (greeting.len() as u32).to_be_bytes();
            let bytes = [&length[..], &greeting, &[0, 0, 0, 1, HEARTBEAT]].concat();
            cluster.net.world(1).send(end.1, bytes.into());
            ends.push(end);
        }
        cluster.advance(Span::millis(50));
    });

    assert!(ends.iter().all(|end| cluster.closed.contains(end)));
    assert_eq!(count(&lines, "plaintext in place of"), 1, "{lines:#?}");
    assert_eq!(count(&lines, "failed: no common cipher"), 1, "{lines:#?}");
}

#[test]
fn the_probe_of_doctor_is_answered_in_plaintext_and_its_proof_opens_no_link() {
    let mut cluster = Cluster::encrypted(508, 1, &[1]);
    let probe = HandshakeProbe::new(NodeId(0), NodeId(1), 5);
    let frame = probe.frame_for_peers(SECRET);
    let end = cluster.connect_as_peer(1);

    cluster.send_frame(end, &frame[4..]);
    cluster.advance(Span::millis(50));
    let response = cluster.take_frame(end).expect("a response");
    cluster.send_frame(end, &frame[frame.len() - 32..]);
    cluster.advance(Span::millis(50));

    assert_eq!(probe.verify(SECRET, &response), ProbeResult::Known);
    let peers = HandshakeProbe::peers_in(&response);
    assert_eq!(peers.map(|peers| peers.len()), Some(NODES));
    assert!(cluster.closed.contains(&end));
    assert_eq!((cluster.links(1), cluster.tls_handshakes(1)), (0, 0));
}

/// Node 1 does not dial node 0, so only its probe can find the new process.
#[test]
fn a_probe_between_encrypting_nodes_shows_that_the_process_still_runs_or_has_exited() {
    let mut cluster = Cluster::encrypted(509, 1, &[0, 1]);
    let has_ended = |cluster: &mut Cluster| {
        let machine = cluster.net.world(1).machine(ShardId::ZERO);
        let nodes = machine.and_then(|it| it.parts().cluster).expect("it is up");
        nodes.peers.contact(NodeId(0)).expect("listed").has_ended
    };
    cluster.until("they link", |cluster| cluster.links(1) == 1);
    cluster.net.has_tls_relay = true;

    cluster.net.reset(0, 1);
    cluster.advance(Span::millis(300));
    assert!(!has_ended(&mut cluster));

    cluster.cut_power(0);
    cluster.boot(0);
    cluster.advance(Span::millis(50));
    cluster.net.heal();
    cluster.until("the probe finds another process", has_ended);
    assert_eq!(cluster.links(1), 0);
}
