use std::collections::BTreeMap;
use std::convert::Infallible;

use bytes::Bytes;

use crate::event::{Actions, ConnectionId, Dial, DialTicket, Event, Receive, Send};
use crate::machine::Machine;
use crate::sim::{DiskFaults, Net, NetworkFaults, World};
use thalweg_base::random::Random;
use thalweg_base::{ByteCount, Now, ShardId, Span, Ticks};

/// How often a machine sends to each peer, or dials it.
const PACE: Span = Span::millis(5);

/// Maximum messages in flight per connection.
const UNANSWERED_MAX: u64 = 20;

/// A connection's unique name and a sequence number.
type Message = [u64; 2];

/// Dials every other node, sends numbered messages, and gets each of them back.
struct Talker {
    /// A seed that makes connection names unique across restarts.
    seed: u64,
    calls: BTreeMap<usize, Call>,
    /// The number of dials so far.
    dials: u64,
    /// The inbound connections, with the last message of each.
    inbound: BTreeMap<ConnectionId, Option<Message>>,
    unread: BTreeMap<ConnectionId, Vec<u8>>,
}

#[derive(Default)]
struct Call {
    ticket: Option<DialTicket>,
    connection: Option<ConnectionId>,
    name: u64,
    sent: u64,
    answered: u64,
    /// Total echoes received over all connections to this peer.
    echoes: u64,
    /// If the last dial failed, whether it was refused rather than timed out.
    refused: Option<bool>,
}

impl Talker {
    fn new(seed: u64, local_node: usize, nodes: usize) -> Self {
        let others = (0..nodes).filter(|node| *node != local_node);
        Self {
            seed,
            calls: others.map(|node| (node, Call::default())).collect(),
            dials: 0,
            inbound: BTreeMap::new(),
            unread: BTreeMap::new(),
        }
    }

    fn call(&mut self, actions: &mut Actions<()>) {
        for (node, call) in &mut self.calls {
            if let Some(connection) = call.connection {
                if call.sent - call.answered < UNANSWERED_MAX {
                    actions
                        .send
                        .push(send(connection, [[call.name, call.sent]]));
                    call.sent += 1;
                }
            } else if call.ticket.is_none() {
                self.dials += 1;
                call.ticket = Some(DialTicket(self.dials));
                actions.dial.push(Dial {
                    ticket: DialTicket(self.dials),
                    host: format!("node-{node}"),
                    port: 9092,
                });
            }
        }
    }

    fn received(&mut self, from: ConnectionId, bytes: &[u8], actions: &mut Actions<()>) {
        let unread = self.unread.entry(from).or_default();
        unread.extend(bytes);
        let (whole, rest) = unread.as_chunks::<8>();
        let words: Vec<u64> = whole.iter().map(|word| u64::from_be_bytes(*word)).collect();
        let (messages, odd) = words.as_chunks::<2>();
        let left = odd.len() * 8 + rest.len();
        let messages = messages.to_vec();
        unread.drain(..unread.len() - left);
        let mut calls = self.calls.values_mut();
        if let Some(call) = calls.find(|call| call.connection == Some(from)) {
            for message in messages {
                assert_eq!(message, [call.name, call.answered], "an answer");
                call.answered += 1;
                call.echoes += 1;
            }
            return;
        }
        for message in &messages {
            let last = self.inbound.get_mut(&from).expect("it was accepted");
            let expected = last.map_or([message[0], 0], |[name, number]| [name, number + 1]);
            assert_eq!(*message, expected, "a message");
            *last = Some(*message);
        }
        actions.send.push(send(from, messages));
    }
}

fn send(connection: ConnectionId, messages: impl IntoIterator<Item = Message>) -> Send {
    let words = messages.into_iter().flatten();
    let bytes: Vec<u8> = words.flat_map(u64::to_be_bytes).collect();
    let pieces = vec![Bytes::from(bytes)];
    Send { connection, pieces }
}

fn receive_request(connection: ConnectionId) -> Receive {
    Receive {
        connection,
        into: None,
        want: ByteCount::kib(4),
    }
}

impl Machine for Talker {
    type Message = ();

    fn handle(&mut self, now: Now, event: Event<()>, actions: &mut Actions<()>) {
        match event {
            Event::Started => {
                actions.listen = true;
                actions.wake_at = Some(now.ticks + PACE);
            }
            Event::Wake => {
                self.call(actions);
                actions.wake_at = Some(now.ticks + PACE);
            }
            Event::Accepted { connection, .. } => {
                self.inbound.insert(connection, None);
                actions.receive.push(receive_request(connection));
            }
            Event::Dialled { ticket, outcome } => {
                let mut calls = self.calls.values_mut();
                let call = calls.find(|call| call.ticket == Some(ticket));
                let call = call.expect("a dial is answered once");
                call.ticket = None;
                call.refused = outcome.as_ref().err().map(|refusal| refusal.nobody_listens);
                if let Ok(connection) = outcome {
                    call.connection = Some(connection);
                    call.name = self.seed ^ ticket.0;
                    (call.sent, call.answered) = (0, 0);
                    actions.receive.push(receive_request(connection));
                }
            }
            Event::Received {
                connection,
                count: 0,
                ..
            } => actions.close.push((connection, true)),
            Event::Received {
                connection,
                block,
                count,
            } => {
                let start = block.filled() - count;
                self.received(connection, &block.filled_bytes()[start..], actions);
                actions.receive.push(receive_request(connection));
            }
            Event::Closed { connection, .. } => {
                self.unread.remove(&connection);
                if self.inbound.remove(&connection).is_none() {
                    let mut calls = self.calls.values_mut();
                    let call = calls.find(|call| call.connection == Some(connection));
                    call.expect("a connection ends once").connection = None;
                }
            }
            Event::Stop => actions.stopped = Some(0),
            Event::Sent { .. } => {}
            other => panic!("unexpected {other:?}"),
        }
    }

    fn end_turn(&mut self, _: Now, _: &mut Actions<()>) {}
}

struct Bench {
    net: Net<Talker>,
    nodes: usize,
}

impl Bench {
    fn new(seed: u64, nodes: usize, faults: NetworkFaults) -> Self {
        let worlds = (0..nodes as u64).map(|node| {
            let mut world = World::new(seed * 100 + node, 1, DiskFaults::NONE);
            world.network = faults;
            world
        });
        let mut net = Net::new(seed, worlds.collect());
        net.patience = Span::millis(500);
        let mut bench = Self { net, nodes };
        bench.boot_all();
        bench
    }

    fn boot_all(&mut self) {
        for node in 0..self.nodes {
            let (world, nodes) = (self.net.world(node), self.nodes);
            if !world.is_up() {
                let booted = world.boot(1, None, |boot| {
                    Ok::<_, Infallible>(Talker::new(boot.seed, node, nodes))
                });
                booted.expect("it boots");
            }
        }
    }

    fn advance(&mut self, span: Span) {
        let until = self.net.now() + span;
        let notice = self.net.next(until);
        assert!(notice.is_none(), "no client is there: {notice:?}");
    }

    fn call(&mut self, from: usize, to: usize) -> &Call {
        let machine = self.net.world(from).machine(ShardId(0));
        &machine.expect("it is up").calls[&to]
    }

    /// Returns the echo count of each pair of nodes.
    fn echoes(&mut self) -> Vec<u64> {
        let worlds = (0..self.nodes).flat_map(|node| {
            let machine = self.net.world(node).machine(ShardId(0));
            let calls = machine.expect("it is up").calls.values();
            calls.map(|call| call.echoes).collect::<Vec<_>>()
        });
        worlds.collect()
    }

    fn inject_fault(&mut self, random: &mut Random) {
        let nodes = self.nodes as u64;
        let one = random.below(nodes) as usize;
        let other = (one + 1 + random.below(nodes - 1) as usize) % self.nodes;
        match random.below(8) {
            0 => self.net.cut(one, other),
            1 => self.net.cut_one_way(one, other),
            2 => self.net.reset(one, other),
            3 => self.net.world(one).crash(random.one_in(2)),
            4 => self.net.world(one).pause(Span::millis(random.below(300))),
            5 => self.boot_all(),
            _ => self.net.heal(),
        }
    }
}

/// Runs three nodes under random faults. Returns the end time and the echo counts.
fn run_with_faults(seed: u64) -> (Ticks, Vec<u64>) {
    let faults = NetworkFaults {
        slow: 50,
        reset: 2_000,
        tiny_pieces: 2,
        window: ByteCount(100),
        ..NetworkFaults::NONE
    };
    let mut bench = Bench::new(seed, 3, faults);
    let mut random = Random::with_seed(seed).fork(9);
    for _ in 0..60 {
        bench.inject_fault(&mut random);
        bench.advance(Span::millis(random.below(200)));
    }
    bench.net.heal();
    bench.boot_all();
    bench.advance(Span::seconds(2));
    let before = bench.echoes();
    bench.advance(Span::seconds(1));
    let after = bench.echoes();
    let pairs = before.iter().zip(&after);
    assert!(
        pairs.clone().all(|(before, after)| before < after),
        "seed {seed}: somebody is not answered any more: {before:?}, {after:?}"
    );
    (bench.net.now(), after)
}

#[test]
fn messages_stay_ordered_and_connections_recover_under_any_faults() {
    for seed in 0..32 {
        println!("seed {seed}");
        run_with_faults(seed);
    }
}

#[test]
fn one_seed_gives_one_run_of_several_worlds() {
    assert_eq!(run_with_faults(7), run_with_faults(7));
    assert_ne!(run_with_faults(7), run_with_faults(8));
}

#[test]
fn a_process_that_is_down_refuses_and_one_behind_a_cut_link_is_silent() {
    let mut bench = Bench::new(1, 2, NetworkFaults::NONE);
    bench.advance(Span::millis(50));
    assert!(bench.call(0, 1).echoes > 0);

    bench.net.world(1).crash(false);
    bench.advance(Span::millis(50));
    assert_eq!(bench.call(0, 1).refused, Some(true));

    bench.net.cut(0, 1);
    bench.boot_all();
    bench.advance(Span::seconds(3));
    assert_eq!(bench.call(0, 1).refused, Some(false));
}

#[test]
fn a_paused_process_is_connected_to_and_answers_nothing() {
    let mut bench = Bench::new(2, 2, NetworkFaults::NONE);
    bench.advance(Span::millis(50));

    bench.net.world(1).pause(Span::seconds(1));
    bench.net.reset(0, 1);
    bench.advance(Span::millis(900));
    let call = bench.call(0, 1);
    assert!(call.connection.is_some() && call.answered == 0);

    bench.advance(Span::millis(200));
    assert!(bench.call(0, 1).answered > 0);
}

#[test]
fn a_cut_link_holds_bytes_and_eventually_resets_the_sender() {
    for one_way in [false, true] {
        let mut bench = Bench::new(3, 2, NetworkFaults::NONE);
        bench.advance(Span::millis(50));
        let connection = bench.call(0, 1).connection;
        let cut = |net: &mut Net<Talker>| {
            if one_way {
                net.cut_one_way(1, 0)
            } else {
                net.cut(0, 1)
            }
        };

        cut(&mut bench.net);
        bench.advance(Span::millis(10));
        let echoes = bench.call(0, 1).echoes;
        bench.advance(Span::millis(400));
        assert_eq!(bench.call(0, 1).echoes, echoes, "something got through");
        bench.net.heal();
        bench.advance(Span::millis(10));
        assert!(bench.call(0, 1).echoes > echoes, "what was held arrives");
        assert_eq!(bench.call(0, 1).connection, connection);

        cut(&mut bench.net);
        bench.advance(Span::millis(600));
        assert_eq!(bench.call(0, 1).connection, None, "nobody was reset");
    }
}
