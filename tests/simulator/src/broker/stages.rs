//! Reads the time that requests have spent in each stage.

use super::*;
use thalweg_base::activity::Activity;
use thalweg_base::stages::{SlowRequest, Stage, StageReport};

/// More than the turns, messages and healthy disk operations of one simulated request take.
pub const BRIEF: Span = Span::millis(5);

/// Returns the reports of the shards whose stages have changed. The first call starts the timing.
pub fn take_reports(world: &mut World<Shard>) -> Vec<StageReport> {
    let (now, mut all) = (world.clocks(), Vec::new());
    for shard in 0..world.disks().count() as u16 {
        let machine = world.machine_mut(ShardId(shard)).expect("it is up");
        // `take_activity` would also start the timers and messages for consumer lag.
        machine.take_stages(now, &mut all);
    }
    let reports = all.into_iter().filter_map(|activity| match activity {
        Activity::Stages(report) => Some(*report),
        _ => None,
    });
    reports.collect()
}

/// Returns the listed requests of the shards whose stages have changed, slowest first.
pub fn take_slowest(world: &mut World<Shard>) -> Vec<SlowRequest> {
    let reports = take_reports(world).into_iter();
    let mut all: Vec<SlowRequest> = reports.flat_map(|report| report.slowest).collect();
    all.sort_by_key(|request| std::cmp::Reverse(request.delay()));
    all
}

/// Asserts that a request took `span`, a long time, and that `stage` has all of it.
#[track_caller]
pub fn assert_spent(request: &SlowRequest, stage: Stage, span: Span) {
    assert!(span.0 > 10 * BRIEF.0, "{span:?} proves nothing");
    assert_eq!(request.stages.sum(), request.total, "{request:?}");
    for found in [request.stages[stage], request.total] {
        assert!(found.0.abs_diff(span.0) < BRIEF.0, "{span:?}: {request:?}");
    }
}

impl Broker {
    /// Returns the partition of `topic` that `shard` owns.
    pub fn partition_on(&self, topic: &str, shard: u16) -> i32 {
        let machine = self.world.machine(ShardId::ZERO).expect("it is up");
        let metadata = machine.known_metadata().expect("it has started");
        let is_on = |index: &u32| metadata.partition(topic, *index).unwrap().shard.0 == shard;
        (0..u32::from(self.shards))
            .find(is_on)
            .expect("each shard has one") as i32
    }

    /// Sends a request, and returns the time until its response.
    pub fn time<R: Message>(&mut self, socket: SocketId, request: &R, version: i16) -> Span {
        let sent = self.world.now();
        self.call(socket, request, version);
        let took = self.world.now().since(sent);
        self.advance(BRIEF);
        took
    }
}
