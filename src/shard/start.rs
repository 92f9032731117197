//! Every shard's copy of the metadata: received from shard 0 at start, kept up to date by its
//! changes, and applied to the shard's partitions.

use crate::base::{ShardId, Span};
use crate::cluster::{
    Change, Command, FlushMark, Metadata, Placement, QuorumLog, REPAIR_LEVEL, Refusal,
};
use crate::groups::OFFSETS_TOPIC;
use crate::log::{LeaderEpoch, LogError, SetNumber};
use crate::shard::api::calls::Call;
use crate::shard::clients::listeners::ListenState;
use crate::shard::metadata::controller::Controller;
use crate::shard::metadata::start_position::StartPosition;
use crate::shard::partitions::damage::{
    report_lost_changes, report_lost_metadata, report_lost_partitions, report_stray_records,
};
use crate::shares::SHARES_TOPIC;
use crate::txn::TRANSACTIONS_TOPIC;

use super::machine::Shard;
use super::message::{Message, Outcome};
use super::stop::EXIT_STORAGE;
use super::timers::Token;

/// How long a node of a new cluster waits for the others to register before it serves clients.
const REGISTRATION_WAIT: Span = Span::seconds(5);

impl Shard {
    /// This shard's copy of the metadata, for tests and simulations. None until shard 0 has sent
    /// it.
    pub fn known_metadata(&self) -> Option<&Metadata> {
        self.metadata.known()
    }

    /// The first event. Shard 0 registers the node; the others ask shard 0 for the metadata.
    pub(super) fn started(&mut self) {
        if let Some(config) = self.config.cluster.clone() {
            self.clients.listeners.is_for_nodes = true;
            self.metadata.log_reports.started = StartPosition::open(&mut self.owner.journal);
            self.peers_tick();
            if self.controller.is_some() {
                return self.register_in_cluster(&config);
            }
        }
        if self.controller.is_none() {
            return self.turn.tell(ShardId::ZERO, Message::Join);
        }
        if !self.owner.partitions.is_metadata_cut_short() {
            return self.register();
        }
        self.let_shards_join();
        self.register_behind_loss();
    }

    fn register(&mut self) {
        let mut commands = Vec::new();
        if self
            .metadata
            .known()
            .is_none_or(|own| own.cluster_id().is_empty())
        {
            let cluster_id = self.config.cluster_id.clone();
            commands.push(Command::FirstStart { cluster_id });
        }
        let (node, shards) = (self.config.node, self.config.shards.clone());
        commands.push(Command::RegisterNode { node, shards });
        self.propose(commands, Call::Registration);
    }

    /// The last changes of the metadata may be lost. The next one takes their place, and if a later
    /// start could read them after all, it would find two of one version. So nothing is written
    /// before every shard has found its partitions: a start that fails may be repeated.
    fn register_behind_loss(&mut self) {
        if self.have_all_joined() {
            self.accept_lost_changes();
            self.register();
        }
    }

    /// Shard 0: every shard has found its partitions in the metadata, so that this start goes on
    /// without the changes that may be lost. Called before anything else is added to the metadata:
    /// the next start would not see any more that its end was lost.
    fn accept_lost_changes(&mut self) {
        report_lost_changes();
        self.propose(vec![Command::SkipProducerIds], Call::Detached);
    }

    /// The node is registered: the other shards may have the metadata now.
    pub(super) fn registered(&mut self, outcomes: &[Outcome]) {
        if self.is_to_register_again(outcomes) {
            return;
        }
        let harmless =
            |refusal: &&Refusal| matches!(refusal, Refusal::AlreadyStarted | Refusal::Unchanged);
        let mut refusals = outcomes.iter().filter_map(|outcome| outcome.as_ref().err());
        if let Some(refusal) = refusals.find(|refusal| !harmless(refusal)) {
            tracing::error!(
                ?refusal,
                "cannot register this node in the metadata; the broker stops"
            );
            self.life.exit_code = Some(EXIT_STORAGE);
            return;
        }
        if self.nodes.is_some() && !self.adopt_metadata() {
            return;
        }
        if let Some(known) = self.metadata.known().filter(|_| self.nodes.is_some()) {
            report_lost_partitions(self.config.node, known);
        }
        self.let_shards_join();
        self.metadata_ready();
        self.life.has_elected = false;
        self.elect_if_all_joined();
    }

    /// Shard 0: the others may have the metadata from now on.
    fn let_shards_join(&mut self) {
        let controller = self.controller.as_mut();
        let waiting = controller.map(Controller::ready).unwrap_or_default();
        for shard in waiting {
            self.join_requested(shard);
        }
    }

    /// Shard 0: another shard asks for the metadata.
    pub(super) fn join_requested(&mut self, shard: ShardId) {
        // Changes that were sent before it joined are not sent to it.
        self.apply_changes(usize::MAX);
        let (Some(controller), Some(metadata)) = (&mut self.controller, &self.metadata.known)
        else {
            return;
        };
        if controller.join(shard, metadata.version()) {
            let metadata = Box::new(metadata.clone());
            self.turn.tell(shard, Message::Snapshot { metadata });
        }
    }

    /// Shard 0 has sent the metadata: opens this shard's partitions.
    pub(super) fn metadata_received(&mut self, metadata: Metadata) {
        let version = metadata.version();
        if self.metadata.known.is_some() {
            if !self.install_snapshot(metadata) {
                return;
            }
            // Supersedes acknowledgements of older changes that may still be on their way.
            self.turn.tell(ShardId::ZERO, Message::Applied { version });
        } else {
            self.metadata.known = Some(metadata);
            self.metadata.is_current = true;
            self.load_broker_configs();
            if !self.open_partitions() {
                return;
            }
            self.metadata_ready();
        }
        let epoch = self.owner.partitions.latest_epoch();
        self.turn.tell(ShardId::ZERO, Message::Joined { epoch });
    }

    /// Shard 0: another shard has opened its partitions.
    pub(super) fn joined(&mut self, shard: ShardId, epoch: LeaderEpoch) {
        if let Some(controller) = &mut self.controller {
            controller.joined(shard, epoch);
        }
        match self.owner.partitions.is_metadata_cut_short() {
            true => self.register_behind_loss(),
            false => self.elect_if_all_joined(),
        }
    }

    /// True if every shard has found its partitions, and this start goes on.
    fn have_all_joined(&self) -> bool {
        let is_starting =
            self.clients.listeners.state == ListenState::Starting && self.life.exit_code.is_none();
        let controller = self.controller.as_ref();
        is_starting && controller.is_some_and(Controller::all_joined)
    }

    /// As in Kafka, partitions get a new leader epoch at each start: by it a consumer sees that a
    /// power cut has taken records from a relaxed topic (KIP-320). Not before every shard has found
    /// its partitions: a start that fails must leave the metadata as it is.
    fn elect_if_all_joined(&mut self) {
        let Some(controller) = self.controller.as_ref().filter(|_| self.have_all_joined()) else {
            return;
        };
        // Shards join again after every snapshot. A proposal for each would cause more snapshots.
        if std::mem::replace(&mut self.life.has_elected, true) {
            return;
        }
        let own = self.owner.partitions.latest_epoch();
        let after = own.max(controller.latest_epoch());
        // The other shards follow in `start_listening`.
        self.owner.journal.accept_damage();
        let founder = self.metadata.known().and_then(Metadata::founder);
        if self.nodes.is_some() && founder != Some(self.config.node) {
            // What only the founding node has is none of this one's.
            return self.leaders_elected(&[]);
        }
        self.propose(vec![Command::ElectLeaders { after }], Call::Election);
    }

    /// Every shard has begun the new epoch: clients may see it.
    pub(super) fn leaders_elected(&mut self, outcomes: &[Outcome]) {
        // Consumers are served from a disk that is too full even for this.
        if let Some(Err(Refusal::Journal(error))) = outcomes.first() {
            tracing::warn!(
                ?error,
                "the leader epochs stay as they were: if a power cut has taken records from topics \
                 with flush.messages or flush.ms, their consumers are not told"
            );
        }
        self.clients.listeners.held_since = Some(self.turn.now.ticks);
        self.listen_if_registered();
    }

    /// Shard 0, once a turn: opens the listeners when this node is ready and awaits no other.
    pub(super) fn listen_if_registered(&mut self) {
        let Some(since) = self.clients.listeners.held_since else {
            return;
        };
        if self.turn.now.ticks.since(since) < REGISTRATION_WAIT && self.awaits_registration() {
            return;
        }
        self.clients.listeners.held_since = None;
        if self.life.stopping.is_none() {
            self.restore_listeners();
        }
    }

    /// True if the cluster is new and a node is about to register. Until then, a topic with a
    /// replica on every node would be refused with an error that clients do not retry.
    fn awaits_registration(&self) -> bool {
        let (Some(nodes), Some(known)) = (&self.nodes, self.metadata.known()) else {
            return false;
        };
        // Empty nodes found a cluster only when the founder has links to all. A founder without
        // such a link was a single node before, and must not wait for newcomers.
        let is_founder = known.founder() == Some(self.config.node);
        let mut contacts = nodes.peers.contacts();
        known.topics().next().is_none()
            && contacts.any(|(node, contact)| {
                known.member(node).is_none() && (contact.link.is_some() || !is_founder)
            })
    }

    /// Shard 0: every shard and every listener is ready.
    pub(super) fn all_shards_listen(&mut self) {
        self.turn.tell_others(|| Message::Listen);
        self.start_listening();
    }

    /// Accepts connections from the end of this turn on.
    pub(super) fn start_listening(&mut self) {
        if self.clients.listeners.state == ListenState::Starting {
            self.clients.listeners.state = ListenState::Requested;
            self.owner.journal.accept_damage();
        }
    }

    /// Opens this shard's partitions as the metadata lists them. False: that failed, and the
    /// process exits.
    pub(super) fn open_partitions(&mut self) -> bool {
        let Some(metadata) = &self.metadata.known else {
            return false;
        };
        let configs = &self.metadata.topic_configs;
        let place = (self.config.node, self.id);
        let mut wanted = metadata.partitions_of(place, |topic| configs.of(topic));
        let (owner, next) = (&mut self.owner, metadata.next_stream());
        let opened = owner
            .partitions
            .reconcile(&mut wanted, next, &mut owner.journal);
        match opened {
            Ok(()) => owner.report_damage(self.id, metadata),
            Err(LogError::MetadataLost { stream }) => match &self.nodes {
                Some(_) => report_stray_records(self.id, stream),
                None => report_lost_metadata(self.id, stream),
            },
            Err(error) => tracing::error!(
                ?error,
                "cannot open the partitions of shard {}; the broker stops",
                self.id
            ),
        }
        if opened.is_err() {
            self.life.exit_code = Some(EXIT_STORAGE);
            return false;
        }
        let all = metadata.topics().flat_map(|topic| topic.partitions());
        for place in all.filter(|place| place.shard == self.id) {
            if let Some(set) = place.set {
                owner.partitions.enter_set(place.stream, SetNumber(set.0));
            }
        }
        true
    }

    fn metadata_ready(&mut self) {
        self.start_retention_clock();
        let topic = |name| self.metadata.known().and_then(|known| known.topic(name));
        if let Some(topic) = topic(OFFSETS_TOPIC) {
            self.coordinator.open(topic, 0, &mut self.turn);
        }
        if let Some(topic) = topic(TRANSACTIONS_TOPIC) {
            self.transactions.open(topic, 0, &mut self.turn);
        }
        if let Some(topic) = topic(SHARES_TOPIC) {
            self.shares.open(topic, 0, &mut self.turn);
        }
        // Groups of partitions that others lead are closed again.
        self.replicas_changed();
        self.log_rollback();
        self.report_logs();
        self.set_tick();
    }

    /// How far this shard's journal is flushed. None on a single node.
    fn flush_mark(&self) -> Option<FlushMark> {
        let cluster = self.config.cluster.as_ref()?;
        let started = &self.metadata.log_reports.started;
        Some(FlushMark {
            node: self.config.node,
            shard: self.id,
            process: cluster.process,
            journal: *cluster.journals.get(usize::from(self.id.0))?,
            group: started.reportable(&self.owner.journal).0,
        })
    }

    fn log_rollback(&self) {
        let started = self.metadata.log_reports.started.group.0;
        let mark = self.flush_mark().zip(self.metadata.known());
        if mark.is_some_and(|(mark, known)| known.is_rolled_back(&mark, started)) {
            tracing::error!(
                "shard {} has less on disk than it had flushed: the disk was rolled back, or \
                 ignores flushes; its replicas lead only where no complete one is left",
                self.id
            );
        }
    }

    /// Once per turn: reports how far the journal is flushed, if that cannot wait.
    pub(super) fn report_flushed(&mut self) {
        let (state, owner) = (&mut self.metadata.log_reports, &mut self.owner);
        if state.advance(&owner.partitions, &mut owner.journal) {
            self.report_logs();
        }
    }

    /// The metadata has changed: proposes the reports about this shard's logs that are due.
    pub(super) fn report_logs(&mut self) {
        let (Some(mark), Some(known)) = (self.flush_mark(), &self.metadata.known) else {
            return;
        };
        let is_settled = self.metadata.is_current && self.metadata.changes.begun.is_none();
        if !is_settled || known.level() < REPAIR_LEVEL {
            return;
        }
        let state = &mut self.metadata.log_reports;
        if known.has_report_of(&mark) {
            state.started.on_reported();
        }
        let logs = (&self.owner.partitions, self.owner.journal.flushed());
        let due = state.due((mark.node, mark.shard), known, logs, self.turn.now.ticks);
        if let Some(reports) = due {
            let command = Command::ReportLogs {
                mark,
                started: state.started.group.0,
                reports,
            };
            self.propose(vec![command], Call::Detached);
        }
    }

    /// Proposes commands to the controller. `proposed` gets the outcomes, for `call`.
    pub(super) fn propose(&mut self, commands: Vec<Command>, call: Call) {
        let token = self.turn.next_token();
        self.requests.calls.open(token, call);
        self.turn
            .tell(ShardId::ZERO, Message::Propose { token, commands });
    }

    /// Shard 0: a shard proposes commands.
    pub(super) fn proposal_received(
        &mut self,
        from: ShardId,
        token: Token,
        commands: Vec<Command>,
    ) {
        let Some(mut commands) = self.intercept_listener_changes(from, token, commands) else {
            return;
        };
        if !self.metadata.failed.is_empty() {
            self.pass_over_failed(&mut commands);
        }
        if let Some(controller) = &mut self.controller {
            controller.propose(&mut self.owner.journal, from, token, commands);
        }
    }

    /// New partitions go to shards whose journals work: elsewhere they would have no leader.
    fn pass_over_failed(&self, commands: &mut [Command]) {
        let shards = self.config.shards.iter().copied();
        let working: Vec<ShardId> = shards
            .filter(|it| !self.metadata.failed.contains(it))
            .collect();
        for command in commands {
            if let Command::CreateTopic { placement, .. }
            | Command::CreatePartitions { placement, .. } = command
                && *placement == Placement::Spread
            {
                *placement = Placement::Among(working.clone());
            }
        }
    }

    /// Shard 0, once per turn: sends the changes that became durable to every shard, its own too.
    pub(super) fn settle_metadata(&mut self) {
        let Some(controller) = &mut self.controller else {
            return;
        };
        let changes = controller.settle(&mut self.owner.journal);
        if controller.seen_quorum().is_some_and(QuorumLog::is_outdated) {
            self.life.exit_code = Some(EXIT_STORAGE);
            return;
        }
        if self.nodes.is_some() && !controller.is_ready() {
            // Until it is registered this node takes over all that is decided at once.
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
    }

    /// Shard 0 of one of several nodes, which was away for so long that the others have sent all of
    /// the metadata, and not what has changed.
    fn metadata_replaced(&mut self) {
        tracing::info!("the metadata was replaced by a snapshot, as this node was far behind");
        let quorum = self.controller.as_mut().and_then(Controller::quorum);
        let snapshot = quorum.map(|quorum| quorum.metadata().clone());
        if !snapshot.is_some_and(|snapshot| self.install_snapshot(snapshot)) {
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

    /// Shard 0: a shard has applied the metadata up to `version`.
    pub(super) fn applied(&mut self, shard: ShardId, version: u64) {
        if let Some(controller) = &mut self.controller {
            controller.applied(shard, version, &mut self.turn.outbox);
        }
    }

    /// This shard's journal has failed: its partitions have no leader from now on.
    pub(super) fn own_journal_failed(&mut self) {
        let error = self.owner.journal.failure();
        tracing::error!(
            ?error,
            "the journal of shard {} has failed: its partitions have no leader until a restart; \
             check the disk (dmesg, smartctl)",
            self.id
        );
        self.metadata.failed.insert(self.id);
        self.turn.tell_others(|| Message::Failed);
        let version = self.metadata.latest_version();
        if let Some(controller) = &mut self.controller {
            controller.abandon(version, &mut self.turn.outbox);
        }
        self.stop_if_unusable();
    }

    /// Without shard 0's journal no metadata change can be decided, and without any journal nothing
    /// can be appended.
    fn stop_if_unusable(&mut self) {
        let all = self.metadata.failed.len() == self.config.shards.len();
        if all || self.metadata.failed.contains(&ShardId::ZERO) {
            self.stop();
        }
    }

    /// Another shard's journal has failed.
    pub(super) fn other_journal_failed(&mut self, shard: ShardId) {
        self.metadata.failed.insert(shard);
        self.stop_if_unusable();
    }
}
