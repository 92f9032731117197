//! Moves replicas between shards while they stay in use, if the node has got more shards or a topic
//! sets its width.
//!
//! Knows: the move in progress, and which replicas have failed to move.
//! Must not know: clients, requests, other nodes.
//! May use: `config`, `message`, `turn`, `partitions`, `machine`, `stop`.
//!
//! One move runs at a time. Shard 0 plans it (`scheduler`), and has the target shard create future
//! replicas (`target`). The source shard copies the records, freezes its replicas, and proposes the
//! switch once the copies are flushed and read back (`source`). `thalweg_cluster::shard_moves`
//! explains why that is safe, and `switch_count` and `leftovers` check a start. `report` tells
//! `thalweg cluster balance` what the moves wait for. Start reading at `ShardMoveMessage`.

pub mod protocol;

mod leftovers;
mod report;
mod scheduler;
mod source;
mod switch_count;
mod target;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::machine::Shard;
use crate::message::{Message, Outcome};
use crate::timers::Timer;
use crate::turn::Turn;
use thalweg_base::limits::PARTITIONS_CHANGED_PER_TURN_MAX;
use thalweg_base::{ByteCount, ShardId, Span, Ticks};
use thalweg_cluster::balance::{Settings, ShardReport};
use thalweg_cluster::{Command, Metadata};
use thalweg_journal::StreamId;

use protocol::{Job, MoveError, Pause, ShardMoveMessage};
use report::Reporter;
use scheduler::{Next, Scheduler};
use source::{Context, Source, Step};
use target::Target;

/// A shard's parts in the moves between the shards of its node.
#[derive(Debug, Default)]
pub struct ShardMoves {
    scheduler: Option<Scheduler>,
    /// The version of the metadata in which the topics' widths were last checked.
    checked_version: Option<u64>,
    source: Option<Source>,
    target: Option<Target>,
    /// Whether a read of a released target is in flight. The next one would take it for its own.
    has_stale_read: bool,
    /// The former replicas that have records which their partition lacks: see `leftovers`.
    pub lacking: BTreeSet<StreamId>,
    /// The former replicas that wait for a comparison, each with the shard of its partition.
    pub leftovers: BTreeMap<StreamId, ShardId>,
}

impl ShardMoves {
    /// Returns true if this shard schedules moves, and has not found the shards even yet.
    #[cfg(feature = "testing")]
    pub fn is_scheduling(&self) -> bool {
        self.scheduler.is_some()
    }

    /// Returns true if this shard is the source or the target of a move.
    #[cfg(feature = "testing")]
    pub fn is_moving(&self) -> bool {
        self.source.is_some() || self.target.is_some()
    }
}

impl Turn {
    pub(crate) fn send_shard_move(&mut self, to: ShardId, message: ShardMoveMessage) {
        self.send(to, Message::ShardMove(Box::new(message)));
    }

    /// Sets the timer of the shard moves, and returns when it is due.
    fn wake_shard_moves_after(&mut self, span: Span) -> Ticks {
        let at = self.now.ticks + span;
        self.timers.set(at, Timer::ShardMoves);
        at
    }
}

impl Shard {
    /// Starts the scheduler on shard 0, if the node has ever got more shards.
    pub(crate) fn start_shard_moves(&mut self) {
        if self.id == ShardId::ZERO && self.config.has_added_shards {
            self.shard_moves.scheduler = Some(Scheduler::new(true, &mut self.turn));
        }
    }

    /// Starts the scheduler after a change of the metadata, if a topic sets its width. Call on each
    /// tick of shard 0.
    pub(crate) fn check_widths(&mut self) {
        let moves = &mut self.shard_moves;
        let Some(image) = self.metadata.image().filter(|_| moves.scheduler.is_none()) else {
            return;
        };
        if moves.checked_version.replace(image.version()) != Some(image.version())
            && self.config.shards.len() > 1
            && image.topics().any(|it| it.config.shard_count.is_some())
        {
            moves.scheduler = Some(Scheduler::new(false, &mut self.turn));
        }
    }

    pub(crate) fn on_shard_moves_timer(&mut self) {
        self.schedule_shard_move();
        self.with_source(Source::on_timer);
        if let Some(target) = &mut self.shard_moves.target {
            target.on_timer(&mut self.replicas.journal, &mut self.turn);
        }
    }

    pub(crate) fn on_shard_move_message(&mut self, message: ShardMoveMessage) {
        match message {
            ShardMoveMessage::Prepare(job) => self.prepare_future_replicas(job),
            ShardMoveMessage::Start(job) => {
                self.shard_moves.source = Some(Source::new(job, &mut self.replicas));
                self.with_source(Source::start);
            }
            ShardMoveMessage::Read(done) => self.with_source(|it, at| it.on_read(done, at)),
            ShardMoveMessage::Store(job, part) => {
                let (replicas, turn) = (&mut self.replicas, &mut self.turn);
                let target = self.shard_moves.target.as_mut();
                if target.is_some_and(|it| it.store(&job, &part, replicas, &self.config, turn)) {
                    // A rollback of this disk to before the copy must be recognised.
                    self.metadata.log_reports.note_truncation(&replicas.journal);
                }
            }
            ShardMoveMessage::ReadBack(done) => match &mut self.shard_moves.target {
                Some(target) => {
                    target.on_read_back(done, &mut self.replicas.journal, &mut self.turn)
                }
                None => self.shard_moves.has_stale_read = false,
            },
            ShardMoveMessage::Stored(job, result) => {
                self.with_source(|it, at| it.on_stored(&job, result, at))
            }
            ShardMoveMessage::Ended(result) => self.on_shard_move_ended(result),
            ShardMoveMessage::Compare(from, copy) => self.on_compare_request(from, &copy),
            ShardMoveMessage::Compared { stream, has_all } => self.on_compared(stream, has_all),
            ShardMoveMessage::Release => {
                // The switch may be among the queued changes.
                self.apply_changes(usize::MAX);
                if let Some(target) = self.shard_moves.target.take() {
                    self.shard_moves.has_stale_read = target.is_reading();
                    target.release(&mut self.replicas);
                    self.empty_former_replicas();
                }
            }
        }
    }

    fn schedule_shard_move(&mut self) {
        let is_due = |it: &Scheduler| it.is_due(self.turn.now.ticks);
        let is_due = self.shard_moves.scheduler.as_ref().is_some_and(is_due);
        let Some(image) = self.metadata.image.as_ref().filter(|_| is_due) else {
            return;
        };
        let settings = self.metadata.broker_config(&self.config).balance_settings();
        let may_move = self.shard_moves_pause(image, &settings).is_none();
        let Some(scheduler) = &mut self.shard_moves.scheduler else {
            return;
        };
        let image = may_move.then_some(image);
        match scheduler.next(self.config.node, image, &settings, &mut self.turn) {
            Next::Wait => {}
            Next::Start(job) => {
                (self.turn).send_shard_move(job.what.to, ShardMoveMessage::Prepare(job));
            }
            Next::Done => self.shard_moves.scheduler = None,
        }
    }

    /// Returns why this node starts no move at all.
    fn shard_moves_pause(&self, image: &Metadata, settings: &Settings) -> Option<Pause> {
        let is_clustered = self.cluster.is_some();
        if settings.is_enabled == Some(false) || is_clustered && !image.may_mix_shards() {
            Some(Pause::Off)
        } else if !is_clustered && image.member(self.config.node).is_some() {
            Some(Pause::Alone)
        } else if let Some(shard) = self.metadata.failed.iter().next() {
            Some(Pause::FailedShard(*shard))
        } else {
            self.lifecycle.stopping.is_some().then_some(Pause::Stopping)
        }
    }

    /// Returns the state of this node's moves, once it has metadata. Call on shard 0.
    pub(crate) fn shard_report(&self) -> Option<ShardReport> {
        let metadata = self.metadata.image()?;
        let settings = self.metadata.broker_config(&self.config).balance_settings();
        let reporter = Reporter {
            metadata,
            node: self.config.node,
            scheduler: self.shard_moves.scheduler.as_ref(),
            pause: self.shard_moves_pause(metadata, &settings),
            settings: &settings,
            now: self.turn.now.ticks,
        };
        Some(reporter.report())
    }

    /// Returns the disk space of this shard's future and former replicas. No record is deleted to
    /// free space for these, because a move keeps only one of its two sides.
    pub(crate) fn duplicate_bytes(&self) -> ByteCount {
        let (partitions, journal) = (&self.replicas.partitions, &self.replicas.journal);
        let mut streams = partitions.next_former_replicas(PARTITIONS_CHANGED_PER_TURN_MAX);
        streams.extend(self.shard_moves.target.iter().flat_map(Target::streams));
        streams.retain(|it| partitions.is_changing_shard(*it));
        let parts = streams.iter().flat_map(|it| journal.retained_extents(*it));
        ByteCount(parts.map(|it| it.stored.0).sum())
    }

    fn on_shard_move_ended(&mut self, result: Result<(), MoveError>) {
        let scheduler = self.shard_moves.scheduler.as_mut();
        if let Some(job) = scheduler.and_then(|it| it.on_ended(result, &mut self.turn)) {
            (self.turn).send_shard_move(job.what.to, ShardMoveMessage::Release);
        }
    }

    fn prepare_future_replicas(&mut self, job: Arc<Job>) {
        self.apply_changes(usize::MAX);
        let image = self.metadata.image();
        let is_current = image.is_some_and(|it| it.shard_switch(&job.what).is_some());
        let is_ready = is_current && !self.shard_moves.has_stale_read;
        let target = is_ready.then(|| Target::prepare(job.clone(), &mut self.replicas));
        self.shard_moves.target = target.flatten();
        let (to, message) = match self.shard_moves.target {
            Some(_) => (job.what.from, ShardMoveMessage::Start(job)),
            None if is_current => (
                ShardId::ZERO,
                ShardMoveMessage::Ended(Err(MoveError::FormerReplica)),
            ),
            None => (
                ShardId::ZERO,
                ShardMoveMessage::Ended(Err(MoveError::Obsolete)),
            ),
        };
        self.turn.send_shard_move(to, message);
    }

    /// Handles the controller's decision about this shard's switch.
    pub(crate) fn on_shard_switch_decided(&mut self, outcomes: &[Outcome]) {
        let is_standalone = self.cluster.is_none();
        self.with_source(|it, at| it.on_decided(outcomes, is_standalone, at));
    }

    /// Passes an event to the source of a move, and does what it returns.
    fn with_source(&mut self, event: impl FnOnce(&mut Source, &mut Context<'_>) -> Step) {
        let (Some(source), Some(metadata)) = (&mut self.shard_moves.source, &self.metadata.image)
        else {
            return;
        };
        let mut context = Context {
            replicas: &mut self.replicas,
            metadata,
            config: self.metadata.broker_config(&self.config),
            turn: &mut self.turn,
        };
        let was_frozen = source.frozen_streams().is_some();
        let step = event(source, &mut context);
        if let Some(streams) = source.frozen_streams().filter(|_| !was_frozen) {
            (self.share_partitions).unload(streams, &self.replicas, &mut self.turn);
        }
        match step {
            Step::Wait => {}
            Step::Propose(switch) => self.propose_shard_switch(Command::SwitchShard(switch)),
            Step::End(result) => {
                source.end(&mut self.replicas);
                self.shard_moves.source = None;
                (self.turn).send_shard_move(ShardId::ZERO, ShardMoveMessage::Ended(result));
            }
        }
    }
}
