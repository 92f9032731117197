//! Every shard's copy of the metadata: received from shard 0 at start, kept up to date by its
//! changes, and applied to the shard's partitions.

use crate::api::calls::Proposer;
use crate::clients::listeners::ListenState;
use crate::config::ShardConfig;
use crate::metadata::MetadataCopy;
use crate::metadata::controller::Controller;
use crate::metadata::start_position::StartPosition;
use crate::partitions::damage::{
    report_failed_journal, report_lost_changes, report_lost_metadata, report_lost_partitions,
    report_stray_records,
};
use crate::view::BrokerView;
use thalweg_base::{ShardId, Span, is_planted};
use thalweg_cluster::deadline::Deadline;
use thalweg_cluster::{Change, Command, Metadata, Placement, QuorumLog, Refusal};
use thalweg_journal::StreamId;
use thalweg_log::{LeaderEpoch, LogError};

use super::machine::{Exiting, Shard};
use super::message::{Message, Outcome};
use super::stop::EXIT_STORAGE;
use super::timers::Token;

/// How long a node of a new cluster waits for the others to register before it serves clients.
const REGISTRATION_WAIT: Span = Span::seconds(5);

impl Shard {
    /// Returns this shard's copy of the metadata once it has one, for tests and simulations.
    pub fn known_metadata(&self) -> Option<&Metadata> {
        self.metadata.image()
    }

    /// Handles the first event. Shard 0 registers the node; the others request the metadata from
    /// it.
    pub(super) fn started(&mut self) {
        if self.controller.is_some() && self.check_safeguards().is_err() {
            return;
        }
        if self.cluster.is_some() {
            self.clients.listeners.accepts_peers = true;
            self.metadata.log_reports.started = StartPosition::open(&mut self.replicas.journal);
            self.peers_tick();
            if self.controller.is_some() {
                return self.await_current_metadata();
            }
        }
        if self.controller.is_none() {
            return self.turn.send(ShardId::ZERO, Message::Join);
        }
        if !self.replicas.partitions.is_metadata_cut_short() {
            return self.register();
        }
        self.let_shards_join();
        self.register_after_loss();
    }

    fn register(&mut self) {
        let epoch = self.cluster.is_none().then(|| Command::BeginEpoch {
            term: u64::from_le_bytes(self.turn.secrets.bytes()),
        });
        let mut commands = Vec::new();
        if self
            .metadata
            .image()
            .is_none_or(|it| it.cluster_id().is_empty())
        {
            let cluster_id = self.config.cluster_id.clone();
            commands.push(Command::FirstStart { cluster_id });
            // The epoch selects the producer ids. This directory may stand in for a disk that is
            // not mounted, whose partitions would take a repeated id's batches for retries.
            commands.extend(epoch);
        } else {
            // Precedes the changes of this start, or failed starts on a backup would reach the
            // positions of the original.
            self.propose_detached(epoch);
        }
        let (node, shards) = (self.config.node, self.config.shards.clone());
        commands.push(Command::RegisterNode { node, shards });
        self.propose(commands, Proposer::Registration);
    }

    /// Registers the node when the tail of the metadata log may be lost, once all shards have
    /// joined.
    ///
    /// The next change reuses a lost version, which would be duplicated if a later start could read
    /// the tail after all. Writing nothing until then keeps a failed start repeatable.
    fn register_after_loss(&mut self) {
        if self.have_all_joined() {
            report_lost_changes();
            // Must precede any other change, which would hide the loss from the next start.
            self.propose_detached([Command::SkipProducerIds]);
            self.register();
        }
    }

    /// Handles the registration outcome. On success, lets the other shards fetch the metadata.
    pub(super) fn registered(&mut self, outcomes: &[Outcome]) {
        // The registration is retried until the previous incarnation is fenced.
        let must_retry = |outcome: &Outcome| matches!(outcome, Err(Refusal::NodeLives { .. }));
        let must_retry = outcomes.iter().any(must_retry);
        if let Some(cluster) = &mut self.cluster {
            cluster.must_register = must_retry;
        }
        if must_retry {
            return;
        }
        if self.is_removed() {
            // `update_peers` ends the process.
            return;
        }
        let harmless =
            |refusal: &&Refusal| matches!(refusal, Refusal::AlreadyStarted | Refusal::Unchanged);
        let mut refusals = outcomes.iter().filter_map(|outcome| outcome.as_ref().err());
        if let Some(refusal) = refusals.find(|refusal| !harmless(refusal)) {
            thalweg_base::error!(
                ?refusal,
                "cannot register this node in the metadata; the broker stops"
            );
            self.lifecycle.exit_code = Some(EXIT_STORAGE);
            return;
        }
        if let Some(quorum) = self.controller.as_ref().and_then(Controller::quorum_ref)
            && let Err(Exiting) = self.adopt_metadata(quorum.metadata().clone())
        {
            return;
        }
        if let Some(image) = self.metadata.image().filter(|_| self.cluster.is_some()) {
            report_lost_partitions(self.config.node, image);
            self.follow_role();
        }
        self.let_shards_join();
        self.metadata_ready();
        self.lifecycle.has_elected = false;
        self.elect_if_all_joined();
    }

    /// Sends the metadata from shard 0 to the shards that are waiting for it.
    fn let_shards_join(&mut self) {
        let controller = self.controller.as_mut();
        let waiting = controller.map(Controller::ready).unwrap_or_default();
        for shard in waiting {
            self.join_requested(shard);
        }
    }

    /// Handles another shard's request for the metadata on shard 0.
    pub(super) fn join_requested(&mut self, shard: ShardId) {
        // The shard will not receive changes that were broadcast before it joined.
        self.apply_changes(usize::MAX);
        let (Some(controller), Some(metadata)) = (&mut self.controller, &self.metadata.image)
        else {
            return;
        };
        if controller.join(shard, metadata.version()).is_ok() {
            if self.metadata.history.is_tail_lost {
                self.turn.send(shard, Message::MetadataTailLost);
            }
            let metadata = Box::new(metadata.clone());
            self.turn.send(shard, Message::Snapshot { metadata });
        }
    }

    /// Installs the metadata from shard 0 and opens this shard's partitions.
    pub(super) fn metadata_received(&mut self, metadata: Metadata) {
        let version = metadata.version();
        if self.metadata.image.is_some() {
            if self.install_snapshot(metadata).is_err() {
                return;
            }
            // Supersedes acknowledgements of older changes that may still be on their way.
            self.turn.send(ShardId::ZERO, Message::Applied { version });
        } else {
            if self.adopt_metadata(metadata).is_err() {
                return;
            }
            self.metadata_ready();
        }
        let epoch = self.replicas.partitions.latest_epoch();
        self.turn.send(ShardId::ZERO, Message::Joined { epoch });
    }

    /// Takes the first metadata that includes this node's registration, and opens the partitions.
    fn adopt_metadata(&mut self, metadata: Metadata) -> Result<(), Exiting> {
        self.metadata.replace(metadata);
        self.metadata.is_current = true;
        self.load_broker_configs();
        self.open_partitions()
    }

    /// Records on shard 0 that another shard has opened its partitions.
    pub(super) fn joined(&mut self, shard: ShardId, epoch: LeaderEpoch) {
        if let Some(controller) = &mut self.controller {
            controller.joined(shard, epoch);
        }
        if self.replicas.partitions.is_metadata_cut_short() {
            self.register_after_loss()
        } else {
            self.elect_if_all_joined()
        }
    }

    /// Returns whether startup is in progress and every shard has opened its partitions.
    fn have_all_joined(&self) -> bool {
        let is_starting = self.clients.listeners.state == ListenState::Starting
            && self.lifecycle.exit_code.is_none();
        let controller = self.controller.as_ref();
        is_starting && controller.is_some_and(Controller::all_joined)
    }

    /// Bumps the leader epoch at startup, as Kafka does, so that consumers can detect records that
    /// a relaxed topic lost in a power cut (KIP-320). Waits for all shards to join, because a
    /// failed start must leave the metadata unchanged.
    fn elect_if_all_joined(&mut self) {
        let Some(controller) = self.controller.as_ref().filter(|_| self.have_all_joined()) else {
            return;
        };
        // Shards join again after every snapshot. A proposal for each would cause more snapshots.
        let has_elected = std::mem::replace(&mut self.lifecycle.has_elected, true);
        if has_elected && !is_planted("each join proposes an election") {
            return;
        }
        let local = self.replicas.partitions.latest_epoch();
        let after = local.max(controller.latest_epoch());
        // The other shards follow in `start_listening`.
        self.accept_damage();
        self.note_safeguards();
        let founder = self.metadata.image().and_then(Metadata::founder);
        if self.cluster.is_some() && founder != Some(self.config.node) {
            // Only the founder has unreplicated partitions.
            return self.leaders_elected(&[]);
        }
        self.propose(vec![Command::ElectLeaders { after }], Proposer::Election);
    }

    /// Continues startup after every shard has applied the new leader epoch.
    pub(super) fn leaders_elected(&mut self, outcomes: &[Outcome]) {
        // Keep serving consumers even if the disk is too full for the epoch bump.
        if let Some(Err(Refusal::Journal(error))) = outcomes.first() {
            thalweg_base::warn!(
                ?error,
                "cannot bump the leader epochs: consumers will not detect records that topics \
                 with flush.messages or flush.ms lost in a power cut"
            );
        }
        self.clients.listeners.held_since = Some(self.turn.now.ticks);
        self.listen_if_registered();
    }

    /// Opens the listeners when this node is ready and awaits no other. Runs on shard 0, once a
    /// turn.
    pub(super) fn listen_if_registered(&mut self) {
        let Some(since) = self.clients.listeners.held_since else {
            return;
        };
        if self.turn.now.ticks.since(since) < REGISTRATION_WAIT && awaits_registration(&self.view())
        {
            return;
        }
        self.clients.listeners.held_since = None;
        if self.check_safeguards().is_err() {
            return;
        }
        if self.lifecycle.stopping.is_none() && !self.propose_declared_topics() {
            self.open_listeners();
        }
    }

    /// Binds the dynamically configured listeners, after which all shards accept connections.
    pub(super) fn open_listeners(&mut self) {
        if self.lifecycle.stopping.is_none() {
            let broker = self.metadata.broker_config(&self.config);
            let step = (self.listener_updates).restore(broker, &mut self.clients.listeners);
            self.run_listener_updates(step);
        }
    }

    /// Accepts connections from the end of this turn on.
    pub(super) fn start_listening(&mut self) {
        if self.clients.listeners.state == ListenState::Starting {
            self.clients.listeners.state = ListenState::Requested;
            self.lifecycle.has_started = true;
            self.clients.counts.on_started(self.id);
            self.metadata.confirmed_at = self.turn.now.ticks;
            self.accept_damage();
            self.broadcast_cleanup_pause();
            self.store_history_position();
            self.compare_leftovers();
            self.empty_former_replicas();
            self.report_kept_copies();
            if self.id == ShardId::ZERO {
                self.note_safeguards();
                self.propose_initial_users();
                self.start_shard_moves();
            }
        }
    }

    fn accept_damage(&mut self) {
        // A journal that takes no write cannot write the checkpoints that forget a segment either.
        let _ = self.replicas.journal.note_missing_segments();
        self.replicas.journal.accept_damage();
    }

    /// Opens this shard's partitions as listed in the metadata.
    pub(super) fn open_partitions(&mut self) -> Result<(), Exiting> {
        if self.has_lost_switches() || self.has_other_history() {
            return Err(self.abort_start());
        }
        let Some(metadata) = &self.metadata.image else {
            return Err(Exiting);
        };
        let configs = &self.metadata.topic_configs;
        let local = (self.config.node, self.id);
        let former = self.former_replicas(metadata);
        // These are emptied below: `reconcile` would drop their streams.
        let config_of = |stream| self.replicas.partitions.config_of(stream);
        let kept = former
            .iter()
            .filter_map(|it| Some((*it, LeaderEpoch(0), config_of(*it)?)));
        let kept: Vec<_> = kept.collect();
        let mut wanted = (metadata.partitions_of(local, |topic| configs.of(topic))).chain(kept);
        let (replicas, next) = (&mut self.replicas, metadata.next_stream());
        let opened = replicas
            .partitions
            .reconcile(&mut wanted, next, &mut replicas.journal);
        match opened {
            Ok(()) => replicas.report_damage(self.id, metadata),
            Err(LogError::MetadataLost { stream }) => match &self.cluster {
                Some(_) => report_stray_records(self.id, stream),
                None => report_lost_metadata(self.id, stream),
            },
            Err(error) => thalweg_base::error!(
                ?error,
                "cannot open the partitions of shard {}; the broker stops",
                self.id
            ),
        }
        if opened.is_err() {
            drop(wanted);
            return Err(self.abort_start());
        }
        let all = metadata.topics().flat_map(|topic| topic.partitions());
        for location in all.filter(|it| it.shard == self.id) {
            if let Some(set) = location.set.filter(|_| self.metadata.holds(location)) {
                replicas.partitions.enter_set(location.stream, set);
            }
        }
        drop(wanted);
        self.note_leftovers(&former);
        self.give_up_replicas(former);
        self.delete_copies_of_deleted_topics();
        Ok(())
    }

    /// Returns true if no other node has registered, whether or not this one has a peer port.
    pub(crate) fn is_single(&self) -> bool {
        self.cluster.is_none() || (self.metadata.image()).is_some_and(|it| it.nodes().len() == 1)
    }

    /// Ends this shard without a further write. The driver then stops the others.
    fn abort_start(&mut self) -> Exiting {
        self.lifecycle.exit_code = Some(EXIT_STORAGE);
        if self.is_single() {
            // No shard has served a client yet, so none needs to wait for this one.
            self.turn.broadcast(|| Message::Drained);
        }
        Exiting
    }

    /// Returns this shard's partitions that have moved away, and perhaps back to another shard.
    fn former_replicas(&self, metadata: &Metadata) -> Vec<StreamId> {
        let all = metadata.topics().flat_map(|topic| topic.partitions());
        let elsewhere = all.filter(|it| it.shard != self.id || !self.metadata.holds(*it));
        let streams = elsewhere.map(|it| it.stream);
        (streams.filter(|it| self.replicas.partitions.contains(*it))).collect()
    }

    fn metadata_ready(&mut self) {
        let Some(image) = self.metadata.image() else {
            return;
        };
        (self.replicas).start_retention(image, &self.config, self.turn.now);
        // Persist before any produce: if the wall clock jumps before the first periodic save, the
        // next start must not trust it. This also advances the clock of a process that never runs
        // for a minute.
        if let Some(save) = self.replicas.retention.save(&self.turn) {
            (self.requests.calls).propose(vec![save], Proposer::Detached, &mut self.turn);
        }
        self.coordinators.open_all(image, &mut self.turn);
        self.follow_offsets_retention();
        // Unloads the groups of partitions that other nodes lead.
        self.replicas_changed();
        if (self.metadata).is_rolled_back(&self.config, self.id, &self.replicas.journal) {
            thalweg_base::error!(
                "shard {} has less on disk than it had flushed: the disk was rolled back, or \
                 ignores flushes; its replicas lead only where no complete one is left",
                self.id
            );
        }
        if self.metadata.history.is_replaced_early {
            self.store_history_position();
        }
        self.report_logs();
        self.watch_disk();
        self.turn.set_tick();
    }

    /// Reports how far the journal is flushed, if that cannot wait. Runs once per turn.
    pub(super) fn report_flushed(&mut self) {
        let (state, replicas) = (&mut self.metadata.log_reports, &mut self.replicas);
        if state.advance(&replicas.partitions, &mut replicas.journal) {
            self.report_logs();
        }
    }

    /// Proposes any log reports that are due after a metadata change.
    pub(super) fn report_logs(&mut self) {
        let (partitions, journal) = (&self.replicas.partitions, &self.replicas.journal);
        let report = (self.metadata).due_log_report(&self.config, partitions, journal, &self.turn);
        self.propose_detached(report);
    }

    /// Handles another shard's proposal on shard 0.
    pub(super) fn proposal_received(
        &mut self,
        from: ShardId,
        token: Token,
        mut commands: Vec<Command>,
        deadline: Option<Deadline>,
    ) {
        if let Some(index) = self.listener_updates.find_update(&commands, &self.view()) {
            self.listener_updates
                .push(from, token, commands, index, deadline);
            return self.run_listener_updates(None);
        }
        place_on_working_shards(&self.metadata, &self.config, &mut commands);
        if let Some(controller) = &mut self.controller {
            controller.set_time(self.turn.now.ticks);
            controller.propose(&mut self.replicas.journal, from, token, commands, deadline);
        }
    }

    /// Sends the changes that became durable to every shard, its own too. Runs on shard 0, once per
    /// turn.
    #[inline(always)] // This runs in every turn, and mostly returns at once.
    pub(super) fn settle_metadata(&mut self) {
        let Some(controller) = &mut self.controller else {
            return;
        };
        controller.set_time(self.turn.now.ticks);
        if self.cluster.is_none() && controller.is_settled() {
            return;
        }
        let changes = controller.settle(&mut self.replicas.journal);
        if self.cluster.is_some() || !changes.is_empty() || controller.has_requests() {
            self.publish_changes(changes);
        }
    }

    /// Applies the changes on shard 0, passes them on, and answers the proposals that are decided.
    #[inline(never)]
    fn publish_changes(&mut self, changes: Vec<Change>) {
        let Some(controller) = &mut self.controller else {
            return;
        };
        if let (Some(cluster), Some(quorum)) = (&mut self.cluster, controller.quorum_ref()) {
            (cluster.peers).note_raft_position(quorum.metadata().version(), quorum.last());
        }
        if controller.quorum_ref().is_some_and(QuorumLog::is_outdated) {
            self.lifecycle.exit_code = Some(EXIT_STORAGE);
            return;
        }
        if self.cluster.is_some() && !controller.is_ready() {
            // Changes before registration are not applied one by one; see `adopt_metadata`.
            let version = changes.last().map_or(0, |change| change.version);
            controller.applied(self.id, u64::MAX, &mut self.turn.outbox);
            return controller.publish(version, &[], &mut self.turn.outbox);
        }
        if controller
            .quorum()
            .is_some_and(|quorum| quorum.take_replaced())
        {
            return self.metadata_replaced();
        }
        let version = changes.last().map(|change| change.version);
        let version = version.unwrap_or_else(|| self.metadata.latest_version());
        if !changes.is_empty() {
            self.changes_received(changes.clone());
        }
        // The others get new listeners before the change that names them.
        if changes.iter().any(Change::is_of_broker) {
            self.apply_changes(usize::MAX);
        }
        if let Some(controller) = &mut self.controller {
            controller.publish(version, &changes, &mut self.turn.outbox);
        }
        // The new controller, or the one that has just registered, may be the first to take them.
        if self.cluster.is_some() && self.lifecycle.has_started && !changes.is_empty() {
            self.note_safeguards();
        }
    }

    /// Installs a quorum snapshot on all shards, after this node fell too far behind for
    /// incremental changes.
    fn metadata_replaced(&mut self) {
        thalweg_base::info!(
            "the metadata was replaced by a snapshot: this node is new or was behind"
        );
        let quorum = self.controller.as_mut().and_then(Controller::quorum);
        let snapshot = quorum.map(|quorum| quorum.metadata().clone());
        if snapshot.is_none_or(|snapshot| self.install_snapshot(snapshot).is_err()) {
            return;
        }
        for shard in self.config.shards.clone() {
            if shard != self.id {
                self.join_requested(shard);
            }
        }
        let version = self.metadata.latest_version();
        if let Some(controller) = &mut self.controller {
            controller.applied(self.id, version, &mut self.turn.outbox);
            controller.publish(version, &[], &mut self.turn.outbox);
        }
    }

    /// Records on shard 0 that a shard has applied the metadata up to `version`.
    pub(super) fn applied(&mut self, shard: ShardId, version: u64) {
        if let Some(controller) = &mut self.controller {
            controller.applied(shard, version, &mut self.turn.outbox);
        }
    }

    /// Handles the failure of this shard's journal, which leaves its partitions without a leader.
    pub(super) fn local_journal_failed(&mut self) {
        report_failed_journal(self.id, self.replicas.journal.failure());
        self.turn.broadcast(|| Message::Failed);
        let version = self.metadata.latest_version();
        if let Some(controller) = &mut self.controller {
            controller.abandon(version, &mut self.turn.outbox);
        }
        self.on_journal_failed(self.id);
    }

    /// Records the failure of any shard's journal. Shuts down if shard 0's journal, which holds the
    /// metadata, or all journals have failed.
    pub(super) fn on_journal_failed(&mut self, shard: ShardId) {
        let failed = &mut self.metadata.failed;
        failed.insert(shard);
        if failed.len() == self.config.shards.len() || failed.contains(&ShardId::ZERO) {
            self.stop();
        }
    }
}

/// Returns whether the cluster is new and a node is about to register. Until then, a topic with
/// a replica on every node would be refused with an error that clients do not retry.
fn awaits_registration(view: &BrokerView<'_>) -> bool {
    let (Some(cluster), Some(image)) = (view.cluster, view.metadata.image()) else {
        return false;
    };
    // Empty nodes found a cluster only when the founder has links to all of them. A founder
    // without such a link used to be standalone, and must not wait for new nodes.
    let is_founder = image.founder() == Some(view.config.node);
    let mut contacts = cluster.peers.contacts();
    // This runs in every turn, so the count saves a large cluster the search.
    let is_one_missing = !is_founder && image.nodes().len() <= contacts.len();
    image.topics().next().is_none()
        && (is_one_missing
            || contacts.any(|(node, contact)| {
                image.member(node).is_none() && (contact.link.is_some() || !is_founder)
            }))
}

/// Keeps new partitions off shards with failed journals, where they would have no leader.
fn place_on_working_shards(
    metadata: &MetadataCopy,
    config: &ShardConfig,
    commands: &mut [Command],
) {
    for command in commands {
        let (Command::CreateTopic { placement, .. } | Command::CreatePartitions { placement, .. }) =
            command
        else {
            continue;
        };
        if *placement == Placement::Spread {
            *placement = config.placement_without(&metadata.failed);
        }
    }
}
