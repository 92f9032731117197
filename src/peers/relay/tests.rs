use super::*;

const LOCAL: ShardId = ShardId(5);
const PEER: NodeShard = NodeShard {
    node: NodeId(2),
    shard: ShardId(1),
};

fn session(number: u64) -> Session {
    Session { number, process: 7 }
}

fn messages(relay: &mut Relay) -> Vec<LinkMessage> {
    let all = relay.take_messages().into_iter();
    all.inspect(|it| assert_eq!(it.0, LOCAL))
        .map(|it| it.1)
        .collect()
}

#[test]
fn an_opened_link_follows_every_later_connection() {
    let mut relay = Relay::default();

    relay.open(LOCAL, PEER);
    assert_eq!(messages(&mut relay), []);
    relay.on_connected(PEER.node, 7);
    relay.open(LOCAL, PEER);
    relay.on_connected(PEER.node, 7);

    let up = |number| LinkMessage::Up(PEER, session(number));
    assert_eq!(
        messages(&mut relay),
        [up(1), LinkMessage::Down(PEER), up(2)]
    );
    let are_current = [1, 2].map(|it| relay.is_current(PEER.node, session(it)));
    assert_eq!(are_current, [false, true]);
}

#[test]
fn the_first_frame_of_a_link_brings_its_local_end_up() {
    let mut relay = Relay::default();
    relay.on_connected(PEER.node, 7);

    (0..2).for_each(|_| relay.on_received(LOCAL, PEER, Bytes::new()));

    let frame = || LinkMessage::Received(PEER, Bytes::new());
    let expected = [LinkMessage::Up(PEER, session(1)), frame(), frame()];
    assert_eq!(messages(&mut relay), expected);
}

#[test]
fn a_delay_is_reported_once() {
    let mut relay = Relay::default();
    relay.on_connected(PEER.node, 7);
    relay.open(LOCAL, PEER);
    relay.take_messages();

    (0..2).for_each(|_| relay.update_delays(|_| Span(9)));

    assert_eq!(messages(&mut relay), [LinkMessage::Delay(PEER, Span(9))]);
}
