//! Counts what running cores send to each other.

use std::convert::Infallible;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::mpsc::channel;
use std::time::Duration;

use super::conformance::Scratch;
use crate::event::{Actions, Event};
use crate::machine::{Boot, Machine};
use crate::real::{Config, Driver, Listeners, Stats, Stopper, run_on};
use crate::shared::SharedCounter;
use thalweg_base::{Now, ShardId, Span};

const MESSAGES: i64 = 10;

/// Sends `MESSAGES` to every shard in its first turn, and stops when it has received all of theirs.
struct Broadcaster {
    shards: Vec<ShardId>,
    awaited: i64,
    /// Counts the shards, which shows that all cores have the same counters.
    booted: SharedCounter,
}

impl Machine for Broadcaster {
    type Message = ();

    fn handle(&mut self, _: Now, event: Event<()>, actions: &mut Actions<()>) {
        if matches!(event, Event::Started) {
            assert_eq!(self.booted.get(), self.shards.len() as i64);
            let receivers = (0..MESSAGES).flat_map(|_| &self.shards);
            actions.mesh.extend(receivers.map(|to| (*to, ())));
        } else {
            self.awaited -= 1;
        }
    }

    fn end_turn(&mut self, _: Now, actions: &mut Actions<()>) {
        actions.stopped = (self.awaited == 0).then_some(0);
    }
}

/// Returns the bundles that all cores have sent. Each bundle rings one doorbell once.
fn bundles_of(shards: u16, cores: usize) -> u64 {
    let scratch = Scratch::new();
    let any = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    let stats = Arc::new(Stats::new((0..shards).map(ShardId)));
    let config = Config {
        cores: (0..cores).collect(),
        pin: false,
        shards: scratch.homes(shards),
        listeners: Listeners::bind(&[any], cores).expect("a free port"),
        buffered: true,
        idle_poll: Span(0),
        stopper: Stopper::new().expect("an eventfd"),
        stats: stats.clone(),
    };
    let factory = move |boot: Boot<'_>| {
        let booted = boot.pool.counters().get("booted", 0);
        booted.add(1);
        Ok::<_, Infallible>(Broadcaster {
            shards: boot.shards.to_vec(),
            awaited: MESSAGES * i64::from(shards),
            booted,
        })
    };
    let (ended, code) = channel();
    std::thread::spawn(move || ended.send(run_on(Driver::Threads, config, factory)));
    let code = code.recv_timeout(Duration::from_secs(60));
    assert_eq!(code.expect("all messages arrive").expect("it runs"), 0);
    stats.all().map(|(_, stats)| stats.bundles()).sum()
}

#[test]
fn with_many_shards_a_core_sends_one_bundle_to_each_other_core_in_a_turn() {
    assert_eq!(bundles_of(1, 1), 0);
    assert_eq!(bundles_of(8, 8), 8 * 7);
    assert_eq!(bundles_of(32, 32), 32 * 31);
    assert_eq!(bundles_of(32, 2), 2);
}
