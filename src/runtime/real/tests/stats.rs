//! Tests of what passes between a running core and the reader of its `Stats`.

use std::convert::Infallible;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use super::conformance::Scratch;
use crate::event::{Actions, Event};
use crate::machine::{Boot, Machine};
use crate::real::{Config, Listeners, Stats, Stopper, run};
use thalweg_base::activity::Activity;
use thalweg_base::limits::SUMMARY_BYTES_MAX;
use thalweg_base::{NodeId, Now, ShardId, Span};

/// A machine without timers, which reports the summaries that it had in its last turn.
#[derive(Default)]
struct Echo {
    shared: Vec<Arc<[u8]>>,
    seen: Vec<Arc<[u8]>>,
}

impl Machine for Echo {
    type Message = ();

    fn handle(&mut self, _: Now, event: Event<()>, actions: &mut Actions<()>) {
        actions.stopped = matches!(event, Event::Stop).then_some(0);
    }

    fn end_turn(&mut self, _: Now, _: &mut Actions<()>) {
        self.seen.append(&mut self.shared);
    }

    fn take_activity(&mut self, _: Now, out: &mut Vec<Activity>) -> bool {
        out.extend((self.seen.drain(..)).map(|it| Activity::Summary(NodeId(1), it)));
        false
    }

    fn share_summary(&mut self, summary: Arc<[u8]>) {
        self.shared.push(summary);
    }
}

fn next_reports(stats: &Stats) -> Vec<Activity> {
    let deadline = Stats::now() + Span::seconds(60);
    loop {
        let reports = stats.of(ShardId(0)).expect("listed").take_activity();
        if !reports.is_empty() || Stats::now() > deadline {
            return reports;
        }
        std::thread::sleep(std::time::Duration::from_millis(5));
    }
}

#[test]
fn the_newest_summary_reaches_an_idle_first_shard() {
    let (scratch, any) = (Scratch::new(), SocketAddr::from((Ipv4Addr::LOCALHOST, 0)));
    let stats = Arc::new(Stats::new([ShardId(0), ShardId(1)]));
    let stopper = Stopper::new().expect("an eventfd");
    let config = Config {
        cores: vec![0, 1],
        pin: false,
        shards: scratch.homes(2),
        listeners: Listeners::bind(&[any], 2).expect("a free port"),
        buffered: true,
        idle_poll: Span(0),
        stopper: stopper.clone(),
        stats: stats.clone(),
    };
    stats.will_be_read();
    for summary in [vec![1], vec![2], vec![3; SUMMARY_BYTES_MAX.as_usize() + 1]] {
        stats.share_summary(summary.into());
    }
    let factory = |_: Boot<'_>| Ok::<_, Infallible>(Echo::default());
    let driver = std::thread::spawn(move || run(config, factory));

    let first = next_reports(&stats);
    let shared_at = Stats::now();
    stats.share_summary([4].into());
    let second = next_reports(&stats);
    stopper.stop();

    assert!(matches!(driver.join(), Ok(Ok(0))));
    assert_eq!(first[1..], [Activity::Summary(NodeId(1), [2].into())]);
    assert_eq!(second[1..], [Activity::Summary(NodeId(1), [4].into())]);
    assert!(matches!(second[0], Activity::Clock(at) if at >= shared_at));
}
