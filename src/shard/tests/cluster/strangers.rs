//! The port of the nodes: strangers without the secret, and greetings of the last release.

use bytes::Bytes;

use super::{Cluster, End, NODES, PEER_PORT};
use crate::base::limits::GREETING_BYTES_MAX;
use crate::base::{NodeId, ShardId, Span};
use crate::runtime::sim::logged;
use crate::shard::connection::peer_frames::First;
use crate::shard::peers::handshake::{Hello, is_proven, prove};

impl Cluster {
    fn knock(&mut self, node: usize) -> End {
        let socket = self.net.world(node).connect_at(PEER_PORT);
        (node, socket.expect("it listens"))
    }

    fn say(&mut self, end: End, frame: &[u8]) {
        let length = (frame.len() as u32).to_be_bytes();
        let frame = [&length, frame].concat();
        self.net.world(end.0).send(end.1, Bytes::from(frame));
    }

    /// What the node has said of itself, and its proof.
    fn hear(&mut self, end: End) -> (Hello, Vec<u8>) {
        let mut heard = None;
        self.until("it answers", |cluster| {
            heard = cluster.take_frame(end);
            heard.is_some()
        });
        let heard = heard.expect("it has answered");
        let (hello, proof) = Hello::decode(&heard).expect("a node speaks");
        (hello, proof.to_vec())
    }
}

/// The stranger asks over one connection what it is asked over the other.
#[test]
fn a_nodes_own_proof_sent_back_to_it_proves_nothing() {
    let mut cluster = Cluster::formed(94);
    let (node, missing) = (0, 1);
    cluster.kill(missing);
    cluster.pass(Span::seconds(1));
    let greeting = |number| Hello {
        from: NodeId(missing as u16),
        to: NodeId(node as u16),
        shard: 0,
        process: 7,
        number,
        has_quorum: false,
        cluster: String::new(),
    };

    let [first, second] = [0; 2].map(|_| cluster.knock(node));
    cluster.say(first, &greeting(1).encode());
    let (asked, own) = cluster.hear(first);
    cluster.say(second, &greeting(asked.number).encode());
    let (_, answer) = cluster.hear(second);
    cluster.say(first, &answer);
    cluster.say(second, &own);
    cluster.pass(Span::millis(100));

    let is_closed = |end| cluster.closed.contains(end);
    assert!(
        [first, second].iter().all(is_closed),
        "a stranger was let in"
    );
    let machine = cluster.net.world(node).machine(ShardId::ZERO);
    let nodes = machine.and_then(|machine| machine.nodes.as_ref());
    let links = nodes.expect("it is one of several").peers.contacts();
    let linked = links.filter(|(_, contact)| contact.link.is_some()).count();
    assert_eq!(linked, NODES - 2);
}

#[test]
fn a_secret_is_changed_by_restarts_of_one_node_after_the_other() {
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
            cluster.until("it is one of them again", Cluster::is_whole);
        }
    }
}

/// The others dial it, and have met a stranger there.
#[test]
fn a_node_with_a_wrong_secret_is_one_of_them_again_once_it_has_the_right_one() {
    let mut cluster = Cluster::formed(96);
    let last = NODES - 1;
    cluster.kill(last);
    cluster.secrets = ("a wrong one", None);
    let lines = logged(|| {
        cluster.boot(last);
        cluster.pass(Span::seconds(3));
    });
    cluster.kill(last);
    cluster.secrets = ("a secret", None);
    cluster.boot(last);

    cluster.until_whole();
    let told = format!("there is no link to node {last}: it has another secret");
    let told = lines.iter().filter(|line| line.contains(&told));
    assert_eq!(told.count(), NODES - 1, "one line of each: {lines:#?}");
}

/// A greeting of node 0 to node 1, as the last release and `doctor` send it.
fn legacy_greeting(shard: u16) -> Hello {
    Hello {
        from: NodeId(0),
        to: NodeId(1),
        shard,
        process: 77,
        number: 5,
        has_quorum: true,
        cluster: String::new(),
    }
}

#[test]
fn a_large_frame_before_the_proof_closes_the_connection_at_its_length() {
    let mut cluster = Cluster::formed(97);
    let [fresh, greeted] = [0; 2].map(|_| cluster.knock(1));
    cluster.say(greeted, &legacy_greeting(0).encode());
    cluster.hear(greeted);

    for end in [fresh, greeted] {
        let length = (GREETING_BYTES_MAX.0 as u32 + 1).to_be_bytes();
        cluster.net.world(1).send(end.1, length.to_vec().into());
    }
    cluster.pass(Span::millis(10));

    assert!(cluster.closed.contains(&fresh) && cluster.closed.contains(&greeted));
}

#[test]
fn each_of_64_shards_answers_the_first_greeting_that_names_it() {
    let mut cluster = Cluster::down_of(98, &[1, 64, 1]);
    cluster.boot(1);
    cluster.pass(Span::seconds(1));

    for shard in 0..64 {
        let end = cluster.knock(1);
        let greeting = legacy_greeting(shard);
        cluster.say(end, &greeting.encode());

        let (answer, proof) = cluster.hear(end);
        assert_eq!(answer.shard, shard);
        assert!(is_proven(b"a secret", &answer, &greeting, &proof));
    }
}

#[test]
fn a_node_of_the_last_release_gets_heartbeats_and_replication_on_its_one_connection() {
    let mut cluster = Cluster::formed(99);
    cluster.kill(0);
    cluster.pass(Span::seconds(3));
    let (end, greeting) = (cluster.knock(1), legacy_greeting(0));

    cluster.say(end, &greeting.encode());
    let (answer, _) = cluster.hear(end);
    cluster.say(end, &prove(b"a secret", &greeting, &answer));
    cluster.pass(Span::millis(500));

    let frames = std::iter::from_fn(|| cluster.take_frame(end));
    let kinds: Vec<u8> = frames.map(|frame| frame[0]).collect();
    assert!(kinds.contains(&(First::Alive as u8)), "{kinds:?}");
    assert!(kinds.iter().any(|kind| *kind < First::Letter as u8));
    assert!(!kinds.contains(&(First::Fragment as u8)), "{kinds:?}");
}

#[test]
fn the_reason_of_a_failing_dial_is_logged_once() {
    let mut cluster = Cluster::down(98, 2);
    let lines = logged(|| {
        cluster.boot(0);
        cluster.boot(1);
        cluster.pass(Span::seconds(8));
    });

    let lines: Vec<_> = lines
        .iter()
        .filter(|it| it.contains("cannot reach node"))
        .collect();
    let reason = "node 2: can not connect to node-2:9192: connection refused";
    assert_eq!(lines.len(), 2, "one line of each node: {lines:#?}");
    assert!(lines.iter().all(|it| it.contains(reason)), "{lines:#?}");
}
