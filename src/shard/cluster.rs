//! Cluster mode: connects peer links, the metadata quorum and replication to the rest of the shard.
//!
//! Each shard replicates over links to the shards with the same number on other nodes, and over
//! `relayed_links` to others. Shard 0's links also carry Raft messages; its other quorum duties are
//! in `quorum`.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use crate::api::calls::Proposer;
use thalweg_base::liveness::{PEER_TICK, REJOIN_INTERVAL};
use thalweg_base::{LogThrottle, NodeId, Now, ShardId, Span, Ticks};
use thalweg_cluster::balance::Balancer;
use thalweg_cluster::growth::Growth;
use thalweg_cluster::quorum::MessageError;
use thalweg_cluster::roles::Role;
use thalweg_cluster::voting::Voting;
use thalweg_cluster::{Command, Metadata, NodeShard, NodeState, QuorumLog, Topic};
use thalweg_journal::Journal;
use thalweg_peers::{FencedLeaders, LinkEvent, MembershipLog, Peers, StartupWaitLog};
use thalweg_replication::{
    ChangedSets, FOLLOWER_RATE, IsrChange, LEADER_RATE, RepairContext, Repairer, Replicator,
};
use thalweg_runtime::{Actions, BlockPool};

use super::clients::early_clients::EarlyClients;
use super::config::ShardConfig;
use super::health::slow_nodes::SlowNodes;
use super::health::storage::{StorageStatus, log_refusal};
use super::machine::Shard;
use super::message::Message;
use super::metadata::MetadataCopy;
use super::partitions::ReplicaManager;
use super::partitions::damage::report_repairs;
use super::peer_protocol::codec::{MalformedFrame, PeerMessage};
use super::peer_protocol::pending::{PendingRequests, Requester};
use super::relayed_links::RelayedLinks;
use super::stop::ControlledShutdown;
use super::timers::Timer;

/// The additional state of a shard in cluster mode.
pub struct ClusterState {
    pub peers: Peers,
    pub replicator: Replicator,
    pub(super) repairer: Repairer,
    pub(super) relayed: RelayedLinks,
    /// The repair messages that wait to be sent on relayed links.
    pub(super) relayed_repairs: Vec<(NodeShard, PeerMessage)>,
    pub(super) pending: PendingRequests,
    pub(super) storage: StorageStatus,
    /// Whether the registration was rejected and must be retried.
    pub(super) must_register: bool,
    /// The controlled shutdown in progress, during which this node transfers its leaderships.
    pub(super) leaving: Option<ControlledShutdown>,
    /// The time at which this node became the quorum leader.
    pub(super) leads_since: Option<Ticks>,
    /// Whether this node was the active controller (a caught-up quorum leader) in the last turn.
    pub(super) was_controller: bool,
    /// Whether a peer connected or died, so that the controller must run in this turn.
    pub(super) peers_changed: bool,
    /// The time of the next check of links, peer timeouts and replicas.
    tick_at: Ticks,
    /// The metadata version for which replica sets were last prepared.
    pub(super) prepared: u64,
    /// The time of the last attempt to rejoin after being fenced.
    rejoin_sent_at: Ticks,
    /// The incarnation id of each node that was admitted as a learner with an empty log.
    pub(super) admitted: BTreeMap<NodeId, u64>,
    /// The metadata version at which a message last caused a check of the voters.
    pub(super) voters_checked: u64,
    /// Clients that connected before this node joined the cluster.
    pub(super) early_clients: EarlyClients,
    pub(super) wait_log: StartupWaitLog,
    /// Throttles the logging of follower errors.
    follower_errors: LogThrottle,
    pub(super) membership_log: MembershipLog,
    pub(super) fenced: FencedLeaders,
    /// The promotion of learners to voters, while this node leads the quorum.
    pub(super) growth: Growth,
    /// The balancer, while this node is the active controller.
    pub(super) balancer: Option<Box<Balancer>>,
    /// Each node's newest summary until it is reported, or `None` while metrics have no reader.
    pub(super) summaries: Option<BTreeMap<NodeId, Arc<[u8]>>>,
    pub(super) voting: Voting,
    pub(super) slow_nodes: SlowNodes,
    /// When this node last tried to pass on the controller's role because it is sick.
    pub(super) handed_over_at: Ticks,
    /// Since when this node, as a demoted controller, has partitions to transfer.
    pub(super) transferring_since: Option<Ticks>,
}

impl ClusterState {
    pub fn new(config: &ShardConfig, shard: ShardId, pool: BlockPool) -> Option<Box<Self>> {
        let cluster = config.cluster.clone()?;
        let tls = config.security.peer_tls.clone();
        let mut replicator = Replicator::new(config.node, shard);
        let rates = [LEADER_RATE, FOLLOWER_RATE].map(|key| config.broker.number(key));
        replicator.set_static_rates(rates);
        replicator.set_process(cluster.process);
        Some(Box::new(Self {
            early_clients: EarlyClients::new(pool.clone()),
            wait_log: StartupWaitLog::default(),
            follower_errors: LogThrottle::default(),
            membership_log: MembershipLog::of(shard),
            fenced: FencedLeaders::default(),
            peers: Peers::new(config.node, shard, cluster, tls, pool),
            replicator,
            repairer: Repairer::default(),
            relayed: RelayedLinks::default(),
            relayed_repairs: Vec::new(),
            pending: PendingRequests::default(),
            storage: StorageStatus::default(),
            must_register: false,
            leaving: None,
            leads_since: None,
            was_controller: false,
            peers_changed: false,
            tick_at: Ticks(0),
            prepared: 0,
            rejoin_sent_at: Ticks(0),
            admitted: BTreeMap::new(),
            voters_checked: 0,
            growth: Growth::default(),
            balancer: None,
            summaries: None,
            voting: Voting::default(),
            slow_nodes: SlowNodes::default(),
            handed_over_at: Ticks(0),
            transferring_since: None,
        }))
    }

    pub fn end_turn(&mut self, actions: &mut Actions<Message>) {
        self.peers.end_turn(actions);
        self.early_clients.end_turn(actions);
    }

    fn link_began(&mut self, node: NodeId, journal: &Journal, now: Now) {
        self.peers_changed = true;
        self.membership_log.link_began(node);
        self.replicator.link_began(node, journal, now);
        let process = self.peers.contact(node).map_or(0, |it| it.process);
        self.relayed.relay.on_connected(node, process);
        self.peers.announce_joined(node, now.ticks);
    }

    /// Handles a closed link. `has_left` is true if the peer was in a controlled shutdown.
    fn link_ended(&mut self, node: NodeId, has_left: bool, journal: &Journal, now: Now) {
        self.replicator.link_ended(node, journal, now);
        self.relayed.relay.on_disconnected(node);
        self.peers.lost(node, has_left, now.ticks);
        self.membership_log.link_ended(node, now.ticks);
    }

    /// Returns this incarnation's state in the metadata, or `None` if it is not registered.
    pub(super) fn local_state(&self, metadata: Option<&Metadata>) -> Option<NodeState> {
        let member = metadata?.member(self.peers.local_node())?;
        (member.process == self.peers.config().process).then_some(member.state)
    }

    /// Sends sealed write groups, acknowledges flushed ones, and advances the high watermarks.
    fn replicate(&mut self, owner: &mut ReplicaManager, quorum: Option<&mut QuorumLog>, now: Now) {
        let reads = std::mem::take(&mut owner.follower_reads);
        let mut storage = owner.storage();
        for done in reads {
            self.replicator.read_ended(done, &mut storage, now);
        }
        for node in self.replicator.end_turn(&mut storage, now) {
            self.peers.disconnect(node);
        }
        for (node, frame) in self.replicator.frames() {
            let message = PeerMessage::Replication(frame);
            self.peers.send_to(node, message.encode(), now.ticks);
        }
        if let Some(quorum) = quorum {
            for (node, message) in quorum.take_messages() {
                let message = PeerMessage::Raft(message.into());
                self.peers.send_to(node, message.encode(), now.ticks);
            }
        }
        for (set, error) in self.replicator.errors() {
            if self.follower_errors.allow(now.ticks, Span::seconds(10)) {
                log_refusal(set, error);
            }
        }
    }

    /// Advances local repairs and serves other replicas' repair requests, once per turn.
    /// Returns the reports for the controller.
    pub(super) fn repair(
        &mut self,
        owner: &mut ReplicaManager,
        metadata: &MetadataCopy,
        now: Now,
    ) -> Vec<Command> {
        let mut reports = Vec::new();
        match metadata.image().filter(|_| metadata.is_current) {
            Some(metadata) => {
                let mut context = RepairContext {
                    journal: &mut owner.journal,
                    partitions: &mut owner.partitions,
                    replicator: &mut self.replicator,
                    metadata,
                    now,
                };
                self.repairer
                    .advance(&mut owner.follower_reads, &mut context);
                let events = self.repairer.take_events();
                if !events.is_empty() {
                    report_repairs(&events, metadata);
                    reports = owner.lost_record_reports(&events);
                }
            }
            None => self.repairer.decline_requests(),
        }
        for (peer, pieces) in self.repairer.take_frames() {
            let message = PeerMessage::Repair(pieces);
            if peer.shard == self.peers.shard() {
                self.peers.send_to(peer.node, message.encode(), now.ticks);
            } else {
                self.relayed_repairs.push((peer, message));
            }
        }
        reports
    }

    /// Sends the console's summary to each node whose link has capacity for it.
    pub(super) fn share_summary(&mut self, summary: Arc<[u8]>, now: Ticks) {
        let mut ready: Vec<NodeId> = self.peers.contacts().map(|(node, _)| node).collect();
        ready.retain(|node| !self.peers.is_congested(*node, now));
        let frame = PeerMessage::Summary(Bytes::from_owner(summary)).encode();
        for node in ready {
            self.peers.send_to(node, frame.clone(), now);
        }
    }

    fn on_summary(&mut self, from: NodeId, summary: &[u8]) {
        if let Some(summaries) = &mut self.summaries {
            summaries.insert(from, summary.into());
        }
    }

    /// Returns the incarnation id at the other end of a direct or relayed link.
    fn process_of(&self, peer: NodeShard) -> Option<u64> {
        match peer.shard == self.peers.shard() {
            true => self.peers.contact(peer.node).map(|contact| contact.process),
            false => self.relayed.process_of(peer),
        }
    }

    /// Returns the command that asks the controller for an ISR change.
    fn isr_command(&self, change: IsrChange) -> Command {
        match change {
            IsrChange::Expand { set, version, node } => {
                // Names the incarnation that caught up. The node may since have restarted with
                // another disk.
                let process = self.process_of(self.replicator.peer_in(set, node));
                Command::EnterInSync {
                    set,
                    version,
                    node,
                    process: process.unwrap_or(0),
                }
            }
            IsrChange::Shrink {
                set,
                version,
                node,
                has_lost,
            } => Command::LeaveInSync {
                set,
                version,
                node,
                has_lost,
            },
            IsrChange::Distrust {
                set,
                epoch,
                is_committed,
            } => {
                let by = self.peers.local_node();
                if is_committed {
                    thalweg_base::error!(?set, "its leader has lost records that this node has");
                } else {
                    thalweg_base::debug!(?set, "this node has a longer log than the leader");
                }
                Command::DistrustLeader { set, epoch, by }
            }
            IsrChange::StepDown { set, epoch } => {
                thalweg_base::warn!(?set, "this leader resigns: its records reach no follower");
                Command::StepDown { set, epoch }
            }
            IsrChange::Transfer { set, version } => Command::TransferLeadership { set, version },
            IsrChange::MoveTopic {
                set,
                version,
                topic,
            } => Command::ApplyDurability {
                id: topic,
                flushed: Some((set, version)),
            },
            IsrChange::Resign { set, epoch, to } => {
                thalweg_base::error!(
                    ?set,
                    "this disk has lost records, so another replica takes over; they are truncated \
                     if they were never committed, or else repaired"
                );
                let by = to;
                Command::DistrustLeader { set, epoch, by }
            }
        }
    }
}

impl Shard {
    /// Proposes this node's registration, which waits until a quorum is found. Runs on shard 0.
    pub(super) fn register_in_cluster(&mut self) {
        let (node, shards) = (self.config.node, self.config.shards.clone());
        let has_role = self.view().role() != Role::Combined;
        let mut commands = Vec::from_iter(has_role.then(|| self.view().role_command()));
        commands.push(Command::RegisterNode { node, shards });
        commands.extend(self.view().registration());
        self.propose(commands, Proposer::Registration);
    }

    /// Registers this node again if it was fenced while running, after a lost link or a long pause.
    fn rejoin_if_fenced(&mut self) {
        let now = self.turn.now.ticks;
        if let Some(cluster) = &mut self.cluster
            && cluster.local_state(self.metadata.image()) == Some(NodeState::Gone)
            && cluster.leaving.is_none()
            && now.since(cluster.rejoin_sent_at) >= REJOIN_INTERVAL
        {
            cluster.rejoin_sent_at = now;
            self.propose_detached(self.view().registration());
        }
    }

    /// Applies leader and replica changes in the metadata to replication and the coordinators.
    pub(super) fn replicas_changed(&mut self) {
        self.sets_changed(&ChangedSets::ALL);
    }

    /// Like `replicas_changed`, for a caller that knows what has changed.
    pub(super) fn sets_changed(&mut self, changed: &ChangedSets) {
        let (Some(cluster), Some(metadata)) = (&mut self.cluster, &self.metadata.image) else {
            return;
        };
        let mut storage = self.replicas.storage();
        let tokens = cluster
            .replicator
            .sets_changed(metadata, changed, &mut storage);
        self.replicas.depose(tokens, &mut self.turn.outbox);
        let is_led = |_: &Topic, location| self.metadata.is_led_here(location);
        let has_unloaded = (self.coordinators).follow_leaders(metadata, is_led, &mut self.turn);
        if has_unloaded && let Some(lag) = &mut self.lag {
            lag.on_coordinator_moved(&mut self.turn);
        }
        self.open_relayed_links();
        self.update_readable_sets();
    }

    /// Runs the periodic cluster work: dialling, peer timeouts and controller duties.
    pub(super) fn peers_tick(&mut self) {
        let Some(cluster) = &mut self.cluster else {
            return;
        };
        let now = self.turn.now.ticks;
        if now < cluster.tick_at {
            // The timer fired early for a redial.
            return cluster.peers.dial(now);
        }
        let paused = (cluster.tick_at > Ticks(0)).then(|| now.since(cluster.tick_at));
        // Jitter prevents two nodes from repeatedly starting elections at the same time.
        cluster.tick_at = now + Span(PEER_TICK.0 / 2 + self.turn.random.below(PEER_TICK.0));
        self.turn.timers.set(cluster.tick_at, Timer::Peers);
        let metadata = self.metadata.image();
        let version = metadata.map_or(0, Metadata::version);
        cluster.peers.note_version(version, now);
        let process_of = |node| Some(metadata?.member(node)?.process);
        cluster.peers.set_registered(process_of);
        cluster.peers.tick(now);
        cluster.early_clients.tick(now);
        self.replicas.expire_requests(now, &mut self.turn.outbox);
        cluster.replicator.tick(self.turn.now);
        let flushed = cluster.replicator.flushed_by_followers();
        (self.replicas.follower_lag).tick(&flushed, self.replicas.journal.sealed(), now);
        if let Some(metadata) = metadata {
            let storage = &mut self.replicas.storage();
            (cluster.replicator).start_topic_moves(metadata, storage.journal);
            (cluster.replicator).begin_late_transfers(metadata, storage, now);
        }
        let (journal, turn) = (&self.replicas.journal, &mut self.turn);
        let quorum = self.controller.as_ref().and_then(|it| it.quorum_ref());
        let mut lag = cluster.replicator.journal_lag(journal.written());
        lag.in_metadata = quorum.is_some_and(QuorumLog::is_disk_behind);
        cluster.storage.check(self.id, journal, lag, turn);

        if std::mem::take(&mut cluster.must_register) {
            self.register_in_cluster();
        }
        self.sample_latencies(paused.unwrap_or_default());
        self.release_producers();
        self.advance_moves();
        self.complete_member_calls();
        if self.controller.is_some() {
            self.follow_members();
            self.exit_if_duplicate();
            self.exit_if_cluster_is_older();
            self.find_quorum();
            self.run_controller();
            self.run_balancer();
            self.rejoin_if_fenced();
            self.update_registration();
            self.publish_quorum_status();
            self.request_fencing_if_left_out();
            self.confirm_metadata();
            self.log_missing_nodes();
            self.log_controller();
        }
        self.update_readable_sets();
    }

    /// Handles the queued link events and peer frames.
    pub(super) fn on_link_events(&mut self) {
        let now = self.turn.now;
        let Some(cluster) = &mut self.cluster else {
            return;
        };
        let events = cluster.peers.take_events();
        if events.is_empty() {
            return;
        }
        // Requests and responses are handled last, once the state of all links is up to date.
        let (mut failed, mut deferred) = (Vec::new(), Vec::new());
        for event in events {
            let Some(cluster) = &mut self.cluster else {
                return;
            };
            match event {
                LinkEvent::Connected(node) => {
                    cluster.link_began(node, &self.replicas.journal, now);
                    if let Some(quorum) = self.controller.as_mut().and_then(|it| it.quorum()) {
                        quorum.link_began(node);
                    }
                    self.notify_link_ends();
                }
                LinkEvent::Disconnected(node) => {
                    let has_left = self.metadata.image().is_some_and(|it| it.is_leaving(node));
                    cluster.link_ended(node, has_left, &self.replicas.journal, now);
                    failed.extend(cluster.pending.on_link_lost(node));
                    self.notify_link_ends();
                }
                LinkEvent::Join(join) => self.on_join_request(&join),
                LinkEvent::RemovedIdRequested(node, address) => self.reuse_id(node, address),
                LinkEvent::ProcessExited => cluster.peers_changed = true,
                LinkEvent::Frame(node, frame) => match PeerMessage::decode(&frame) {
                    Ok(message @ (PeerMessage::Request(..) | PeerMessage::Response(..))) => {
                        deferred.push((node, message))
                    }
                    Ok(message) => self.on_peer_message(node, message),
                    Err(MalformedFrame) => {
                        thalweg_base::warn!(?node, "closing a link after a malformed frame");
                        cluster.peers.disconnect(node);
                    }
                },
            }
        }
        for (id, refusal) in failed {
            self.complete_request(id, refusal);
        }
        for (node, message) in deferred {
            self.on_peer_message(node, message);
        }
        self.admit_voters();
    }

    /// Dispatches a message from another node. Closes the link if the message is invalid.
    fn on_peer_message(&mut self, from: NodeId, message: PeerMessage) {
        let now = self.turn.now;
        let Some(cluster) = self.cluster.as_deref_mut() else {
            return;
        };
        let (peers, pending) = (&mut cluster.peers, &mut cluster.pending);
        match message {
            PeerMessage::Replication(frame) => {
                let mut storage = self.replicas.storage();
                if !cluster.replicator.on_frame(from, frame, &mut storage, now) {
                    peers.disconnect(from);
                }
            }
            PeerMessage::Repair(pieces) => {
                let (node, shard) = (from, self.id);
                if !(cluster.repairer).on_frame(NodeShard { node, shard }, &pieces[0]) {
                    peers.disconnect(from);
                }
            }
            PeerMessage::Relayed {
                from: sender,
                to,
                mut pieces,
            } => self.on_relayed_frame(from, sender, to, pieces.remove(0)),
            PeerMessage::Raft(message) => {
                let Some(controller) = &mut self.controller else {
                    return;
                };
                controller.set_time(now.ticks);
                if controller.is_undecided() && !controller.was_standalone() {
                    // A quorum leader is admitting this node.
                    let seed = self.turn.random.next_u64();
                    controller.join_quorum(self.config.node, &self.replicas.journal, seed);
                }
                if let Some(quorum) = controller.quorum()
                    && let Err(error) = quorum.on_message(from, &message)
                {
                    on_raft_error(error, from, quorum, peers, now);
                }
            }
            PeerMessage::Joined => peers.has_joined(from),
            PeerMessage::Summary(summary) => cluster.on_summary(from, &summary),
            PeerMessage::Latencies(report) => self.on_node_latencies(from, *report),
            PeerMessage::Request((token, part), request) => {
                let local = self.turn.next_token(request.token_owner());
                pending.on_received(local, Requester::Peer(from, token));
                self.on_peer_request((local, part), request);
            }
            PeerMessage::Response(id, response) => {
                if let Some(response) = pending.accept(from, id, response) {
                    self.complete_request(id, response);
                }
            }
        }
    }

    /// Advances replication and Raft, and proposes the resulting ISR changes.
    pub(super) fn replicate(&mut self) {
        let Some(cluster) = &mut self.cluster else {
            return;
        };
        let quorum = self.controller.as_mut().and_then(|it| it.quorum());
        cluster.replicate(&mut self.replicas, quorum, self.turn.now);
        let mut has_stepped_down = false;
        for change in cluster.replicator.take_isr_changes() {
            has_stepped_down |= matches!(change, IsrChange::StepDown { .. });
            let commands = vec![cluster.isr_command(change)];
            let call = Proposer::Replicas(change);
            self.requests.calls.propose(commands, call, &mut self.turn);
        }
        if cluster.replicator.has_relayed() || !cluster.relayed_repairs.is_empty() {
            self.send_relayed_frames();
        }
        if has_stepped_down {
            self.replicas_changed();
        }
    }
}

/// Logs why the quorum rejected a Raft message, and closes the link.
fn on_raft_error(
    error: MessageError,
    from: NodeId,
    quorum: &mut QuorumLog,
    peers: &mut Peers,
    now: Now,
) {
    match error {
        MessageError::Malformed => thalweg_base::error!(?from, "malformed Raft message"),
        MessageError::Diverged if peers.may_warn(from, now.ticks) => thalweg_base::error!(
            "this node and node {} have diverging metadata logs, so one of them stays \
             disconnected and keeps its data. This happens when most disks of a cluster are put \
             back to an older state, or this node has run alone or in another cluster. Put all \
             back to the same state; or give the one that `thalweg cluster status` does not show \
             an empty disk, and its newer records are lost",
            from.0,
        ),
        MessageError::Diverged => {}
        MessageError::Lost => {
            thalweg_base::error!(
                ?from,
                "the disk has lost metadata: it comes from the other nodes"
            );
            quorum.reset_raft_state();
            peers.forget_cluster();
        }
    }
    peers.disconnect(from);
}
