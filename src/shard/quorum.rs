//! Shard 0's quorum duties: it founds or joins a quorum, and acts as the controller while its node
//! leads it. The controller admits new nodes, fences dead ones, ends overdue elections, and creates
//! and deletes replica sets.
//!
//! A node that has lost the quorum may have been replaced as leader. It rejects producers and group
//! members, so that they look for the new leaders, and its Metadata responses name no leader.
//! Committed records stay readable, as on an isolated Kafka broker. Internal writes wait, and
//! resume if leadership has not changed.

use std::cmp::Reverse;
use std::sync::Arc;

use thalweg_admin::InForce;
use thalweg_admin::replicas::{PlacementContext, count};
use thalweg_base::condition::SlowCause;
use thalweg_base::liveness::{FENCING_DELAY_MAX, LINK_SILENCE_MAX};
use thalweg_base::{NodeId, Now, Span, Ticks, is_planted};
use thalweg_cluster::growth::{Follower, STEADY};
use thalweg_cluster::lineage::with_incarnation;
use thalweg_cluster::quorum::Change as VoterChange;
use thalweg_cluster::roles::Role;
use thalweg_cluster::timeouts::Timeouts;
use thalweg_cluster::voting::{QuorumView, Step, Voting};
use thalweg_cluster::{
    Command, INTERNAL_TOPICS, MIN_ISR_KEY, Metadata, NodeState, Placement, QuorumLog, Replicas,
    SetKind, Topic,
};
use thalweg_log::Overrides;
use thalweg_peers::{Contact, Liveness, Peers};

use super::cluster::ClusterState;
use super::config::ShardConfig;
use super::machine::Shard;
use super::membership::finish_roster_changes;
use super::message::Message;
use super::metadata::controller::Controller;
use super::metadata::quorum_status::QuorumStatus;

/// With more learners the controller checks the voters once per change and tick, and not after each
/// message: a check visits every node, and every node sends messages.
const EAGERLY_CHECKED_LEARNERS_MAX: usize = 10;

/// The interval between a sick controller's attempts to hand over. Each holds up its decisions.
const HAND_OVER_INTERVAL: Span = Span::seconds(2);

impl Shard {
    /// Founds or joins a quorum if necessary, and ticks it. A node founds one if it has standalone
    /// metadata, or if all nodes are empty and it has the lowest id. Otherwise it waits to be
    /// admitted, as a node with `--join` always does.
    pub(super) fn find_quorum(&mut self) {
        let (Some(cluster), Some(controller)) = (&mut self.cluster, &mut self.controller) else {
            return;
        };
        if controller.is_undecided() {
            let mut contacts = cluster.peers.contacts();
            let (node, seed) = (self.config.node, self.turn.random.next_u64());
            if contacts.any(|(_, it)| it.link.is_some() && it.has_quorum) {
                controller.join_quorum(node, &self.replicas.journal, seed);
            } else {
                let mut contacts = cluster.peers.contacts();
                let is_first = contacts.all(|(other, it)| it.link.is_some() && node < other);
                // The listed nodes may all be wiped, while nodes that have joined run the cluster.
                let is_first = is_first && !cluster.peers.awaits_discovery(self.turn.now.ticks);
                let may_found = is_first && !controller.has_lost() || controller.was_standalone();
                if may_found && !cluster.peers.config().joins {
                    let name = name_of_new_cluster(
                        &self.config,
                        &cluster.peers,
                        controller.was_standalone(),
                    );
                    match controller.found(node, &name, &mut self.replicas.journal, seed) {
                        Ok(()) => {
                            thalweg_base::info!(
                                "this node created a new cluster for the others to join"
                            )
                        }
                        // The next tick tries again. The shard reports a full or failed journal.
                        Err(error) => {
                            thalweg_base::debug!(?error, "this node cannot create a cluster yet")
                        }
                    }
                }
            }
        }
        if let Some(quorum) = controller.quorum() {
            let name = quorum.metadata().cluster_name();
            // Metadata without quorum entries comes from an interrupted snapshot transfer.
            if !name.is_empty() && quorum.last() > 0 {
                cluster.peers.join_cluster(name, self.turn.now.ticks);
            }
            quorum.tick();
        }
    }

    /// Runs the controller immediately if a peer connected or died, or if this node just became the
    /// active controller. Called once per turn.
    pub(super) fn run_controller_if_needed(&mut self) {
        let (Some(cluster), Some(controller)) = (&mut self.cluster, &self.controller) else {
            return;
        };
        let is_active = controller
            .quorum_ref()
            .is_some_and(QuorumLog::is_active_controller);
        let became_active = is_active && !cluster.was_controller;
        cluster.was_controller = is_active;
        if std::mem::take(&mut cluster.peers_changed) || became_active {
            self.run_controller();
            self.settle_metadata();
        }
    }

    /// Transfers quorum leadership to the most up-to-date voter during shutdown. Returns true while
    /// this node is still the leader and a successor exists.
    pub(super) fn transfer_quorum_leadership(&mut self) -> bool {
        let (Some(cluster), Some(controller)) = (&self.cluster, &mut self.controller) else {
            return self.metadata.quorum.leader == Some(self.config.node);
        };
        let Some(quorum) = controller.quorum().filter(|quorum| quorum.leads()) else {
            return false;
        };
        let successor = best_successor(&cluster.peers, quorum, self.turn.now.ticks);
        if let Some(successor) = successor {
            quorum.hand_over(successor);
        }
        successor.is_some()
    }

    /// Recomputes the quorum status on shard 0, and broadcasts it to the other shards if it
    /// changed.
    pub(super) fn publish_quorum_status(&mut self) {
        let controller = self.controller.as_ref();
        let quorum = controller.and_then(Controller::quorum_ref);
        let mut status = quorum.map(QuorumStatus::of).unwrap_or_default();
        let now = self.turn.now.ticks;
        let peers = self.cluster.as_mut().map(|cluster| &mut cluster.peers);
        let missed = peers.and_then(|peers| peers.lost_quorum(&status.voters, status.leader, now));
        let peers = self.cluster.as_ref().map(|cluster| &cluster.peers);
        if let Some(missed) = missed {
            status = status.cut_off_from(missed);
        }
        status.empty = peers.map(Peers::empty).unwrap_or_default();
        status.peers = peers.map(|it| it.update().clone()).unwrap_or_default();
        let contacts = peers.into_iter().flat_map(Peers::contacts);
        let linked = contacts.filter(|(_, contact)| contact.link.is_some());
        status.linked = linked.map(|(node, it)| (node, it.process)).collect();
        let cluster = self.cluster.as_mut();
        let is_current =
            cluster.is_none_or(|cluster| cluster.peers.is_current(&status.voters, now));
        status.is_unsure = !is_current;
        // The second of two nodes does not vote, so the first alone can depose it.
        let has_other_voter = status.voters.iter().any(|it| *it != self.config.node);
        status.was_current = self.metadata.quorum.was_current || is_current && has_other_voter;
        if status == self.metadata.quorum {
            return;
        }
        match (self.metadata.quorum.is_cut_off(), status.is_cut_off()) {
            // A journal that is being sealed rejects changes regardless of free space.
            _ if self.lifecycle.stopping.is_some() => {}
            (false, true) if status.missed.is_empty() => thalweg_base::warn!(
                "the disk is too full or too slow for metadata changes: until they are written, \
                 this node accepts records only for unreplicated partitions"
            ),
            (false, true) => thalweg_base::warn!(
                "cannot reach a majority or the controller (no response from {}): meanwhile this \
                 node accepts records only for unreplicated partitions",
                NodeId::list(&status.missed)
            ),
            (true, false) if self.metadata.quorum.missed.is_empty() => {
                thalweg_base::info!("the metadata is up to date again: resuming normal operation");
            }
            (true, false) => {
                thalweg_base::info!("the quorum is reachable again: resuming normal operation")
            }
            _ => {}
        }
        self.turn
            .broadcast(|| Message::Quorum(Box::new(status.clone())));
        self.on_quorum_status(status);
    }

    /// Asks to be fenced if the controller receives this node's messages, but its changes do not
    /// arrive. The node's partitions would otherwise have a leader that refuses all writes.
    pub(super) fn request_fencing_if_left_out(&mut self) {
        if let Some(cluster) = &mut self.cluster
            && cluster.peers.must_request_fencing(self.turn.now.ticks)
        {
            let (node, process) = (self.config.node, cluster.peers.config().process);
            let (at, also) = (self.turn.now.wall, Vec::new());
            self.propose_detached([Command::FenceNode {
                node,
                process,
                at,
                also,
            }]);
        }
    }

    pub(super) fn on_quorum_status(&mut self, status: QuorumStatus) {
        let is_cut_off = status.is_cut_off();
        self.replicas.may_be_stale = is_cut_off || status.is_unsure;
        self.replicas.was_current = status.was_current;
        self.update_peers(&status.peers);
        self.metadata.quorum = status;
        self.replicas
            .set_isolated(is_cut_off, &mut self.turn.outbox);
    }

    /// Does the controller's periodic work, if this node leads the quorum.
    pub(super) fn run_controller(&mut self) {
        let now = self.turn.now;
        let (Some(cluster), Some(controller)) = (&mut self.cluster, &mut self.controller) else {
            return;
        };
        let Some(quorum) = controller.quorum() else {
            return;
        };
        if !quorum.leads() {
            if let Some(leader) = quorum.leader() {
                let contact = cluster.peers.contact(leader);
                if contact.is_some_and(|it| it.link.is_none() && it.has_ended) {
                    quorum.leader_is_gone(leader);
                }
            }
            cluster.leads_since = None;
            cluster.growth.forget();
            cluster.voting = Voting::default();
            self.metadata.timeouts = Timeouts::default();
            return;
        }
        if !quorum.is_active_controller() {
            return;
        }
        change_voters(cluster, quorum, now.ticks);
        finish_roster_changes(quorum, &mut cluster.peers, now.ticks);
        let fences = fences(cluster, &mut self.metadata.timeouts, quorum, now);
        let (metadata, node) = (quorum.metadata(), self.config.node);
        if is_unfit(metadata, node) || may_lose_large_packets(cluster, metadata, now.ticks) {
            hand_over_if_due(cluster, quorum, now.ticks);
        }
        let Some(fences) = fences else {
            // An election now could choose a node that is dead.
            return;
        };
        let mut is_busy = false;
        for command in fences {
            // Not a proposal: this leader's observations must not be forwarded to a later leader.
            is_busy |= quorum.propose_as_controller(&command);
        }
        if !is_busy {
            self.maintain_sets();
        }
    }

    /// Maintains the replica sets as controller. Work that depends only on the metadata runs once
    /// per version.
    fn maintain_sets(&mut self) {
        let now = self.turn.now.ticks;
        let of_brokers = self.view().config_of_brokers();
        let Some(mut context) = self.view().placement_context() else {
            return;
        };
        context.broker.fixed = of_brokers.as_ref().unwrap_or(context.broker.fixed);
        let defaults = default_sets(context);
        let minimum = InForce::fixed(context.broker.fixed).number(MIN_ISR_KEY);
        let minimum = u16::try_from(minimum.unwrap_or(1)).unwrap_or(u16::MAX);
        let mut commands = prepare_default_sets(context, &defaults);
        commands.extend(self.replicate_internal_topics(context));
        let (Some(cluster), Some(controller)) = (&mut self.cluster, &mut self.controller) else {
            return;
        };
        let Some(quorum) = controller.quorum() else {
            return;
        };
        let metadata = quorum.metadata();
        let election = self.metadata.timeouts.overdue_election(metadata, now);
        let deletion = self.metadata.timeouts.sweep(metadata, &defaults, now);
        let is_new =
            std::mem::replace(&mut cluster.prepared, metadata.version()) != metadata.version();
        if is_new {
            commands.extend(metadata.min_isr_changes(minimum));
            commands.extend(metadata.durability_changes());
            commands.extend(metadata.shard_replacements());
            commands.extend(metadata.deletion_of_unusable_sets());
            // This also elects a leader for any leaderless set whose election is no longer blocked.
            commands.push(Command::PreferLeaders { of: None });
        } else {
            commands.clear();
        }
        commands.extend(metadata.partition_elections(election.as_ref()));
        for command in election.iter().chain(&deletion).chain(&commands) {
            quorum.propose_as_controller(command);
        }
    }

    /// Advances voter changes without waiting for a tick. Until most nodes are voters, the cluster
    /// cannot survive the loss of this node.
    pub(super) fn admit_voters(&mut self) {
        let (Some(cluster), Some(controller)) = (&mut self.cluster, &mut self.controller) else {
            return;
        };
        let quorum = controller.quorum().filter(|quorum| quorum.leads());
        let Some(quorum) = quorum.filter(|quorum| quorum.is_active_controller()) else {
            return;
        };
        if quorum.voters().learners.len() > EAGERLY_CHECKED_LEARNERS_MAX {
            let version = quorum.metadata().version();
            if quorum.is_changing_voters() || cluster.voters_checked == version {
                return;
            }
            cluster.voters_checked = version;
        }
        change_voters(cluster, quorum, self.turn.now.ticks);
    }

    /// Returns the commands that replicate the internal topics of a former single node, once all
    /// nodes have registered. Until then, no group would survive the loss of that node.
    fn replicate_internal_topics(&self, context: PlacementContext<'_>) -> Vec<Command> {
        if context.listed != context.known.brokers().count() {
            return Vec::new();
        }
        let replicas = context.default_replicas(true);
        let factor = count(&replicas);
        let Placement::Replicated { kind, .. } =
            context.placement(replicas, &Overrides::new(), true)
        else {
            return Vec::new();
        };
        let quorum = self.controller.as_ref().and_then(Controller::quorum_ref);
        let votes = quorum.map_or(0, |quorum| quorum.voters().voters.len());
        let has_separate_brokers = !context.known.roster().brokers.is_empty();
        if votes < usize::from(kind.min_in_sync) && !has_separate_brokers {
            // With too few voters, replication would make the founder depend on the other nodes.
            return Vec::new();
        }
        let topics = INTERNAL_TOPICS.iter();
        let topics = topics.filter_map(|name| context.known.topic(name));
        let is_unreplicated = |topic: &&Arc<Topic>| topic.partitions().any(|it| it.set.is_none());
        let command = |topic: &Arc<Topic>| Command::ReplicateTopic {
            id: topic.id,
            factor,
            kind: kind.clone(),
        };
        let mut commands: Vec<Command> = topics.filter(is_unreplicated).map(command).collect();
        if !commands.is_empty() {
            let replicas = Replicas::Factor(factor);
            let kind = kind.clone();
            commands.insert(0, Command::PrepareSets { replicas, kind });
        }
        commands.extend(context.known.join_completions(factor, &kind));
        commands
    }
}

/// Returns the name for a cluster that this process creates: see `with_incarnation`.
///
/// A former single node, or a list of nodes with both roles, gets only its id if that is random.
fn name_of_new_cluster(config: &ShardConfig, peers: &Peers, was_standalone: bool) -> String {
    let (id, cluster) = (&config.cluster_id, peers.config());
    let is_combined_list = cluster.role == Role::Combined && cluster.peers.len() > 1;
    let is_id_unique = (was_standalone || is_combined_list) && !config.broker.is_cluster_id_fixed;
    if is_id_unique || is_planted("a cluster is named by its id") {
        return id.clone();
    }
    with_incarnation(id, cluster.process)
}

/// Returns the replication factor and set kind of default and internal topics. These sets are
/// created in advance and never deleted.
fn default_sets(context: PlacementContext<'_>) -> Vec<(u16, SetKind)> {
    let defaults = |is_internal| {
        let replicas = context.default_replicas(is_internal);
        match context.placement(replicas, &Overrides::new(), is_internal) {
            Placement::Replicated { replicas, kind } => Some((count(&replicas), kind)),
            Placement::Spread
            | Placement::Among(_)
            | Placement::Local { .. }
            | Placement::Listed(_) => None,
        }
    };
    [false, true].into_iter().filter_map(defaults).collect()
}

/// Returns the commands that create the default sets, or none while a node is down. Sets without
/// that node would soon be useless, so they are only created on demand.
fn prepare_default_sets(
    context: PlacementContext<'_>,
    defaults: &[(u16, SetKind)],
) -> Vec<Command> {
    let metadata = context.known;
    let is_complete = metadata.brokers().count() >= context.listed;
    if !is_complete || !metadata.brokers().all(|node| metadata.is_live(node)) {
        return Vec::new();
    }
    let command = |(factor, kind): &(u16, SetKind)| Command::PrepareSets {
        replicas: Replicas::Factor(*factor),
        kind: kind.clone(),
    };
    defaults.iter().map(command).collect()
}

/// Adds connected nodes as learners and promotes them to voters. A node that has lost its disk
/// cannot vote until it has caught up.
fn change_voters(cluster: &mut ClusterState, quorum: &mut QuorumLog, now: Ticks) {
    let mut seen = Vec::new();
    for (node, contact) in cluster.peers.contacts() {
        if quorum.metadata().roster().removed.contains(&node) {
            continue;
        }
        let is_linked = contact.link.is_some();
        // The change that demoted the node may have been lost in a leader change.
        let has_vote = quorum.voters().voters.contains(&node);
        let is_admitted = cluster.admitted.get(&node) == Some(&contact.process) && !has_vote;
        let is_empty = !contact.has_quorum && !is_admitted;
        if is_linked && (!quorum.voters().contains(node) || is_empty) {
            // The node registers only once it is a learner.
            if let Some(peer) = cluster.peers.peer(node)
                && let Some(join) = quorum.metadata().join_of_listed(node, peer.address())
            {
                quorum.propose_as_controller(&join);
            }
            if quorum.change_voters(VoterChange::Learner(node)) {
                cluster.admitted.insert(node, contact.process);
            }
            continue;
        }
        let is_alive = contact.has_session(now);
        let reached = quorum.match_index(node);
        seen.push(Follower {
            node,
            process: (is_alive && contact.has_quorum).then_some(contact.process),
            has_all: reached.is_some_and(|it| it > 0 && it + 10 >= quorum.last()),
        });
    }
    let wait = || {
        if quorum.metadata().has_unreplicated_data() {
            STEADY
        } else {
            Span(0)
        }
    };
    let view = QuorumView {
        leader: cluster.peers.local_node(),
        voters: quorum.voters(),
        seen: &seen,
        roster: quorum.metadata().roster(),
        known: quorum.metadata(),
    };
    let mut candidates = seen.clone();
    candidates.retain(|it| view.roster.may_vote(it.node));
    let growth = cluster.growth.next(view.voters, &candidates, now, wait);
    let step = if quorum.is_changing_voters() {
        None
    } else {
        cluster.voting.next(view, growth, now)
    };
    match step {
        Some(Step::Change(change)) => drop(quorum.change_voters(change)),
        Some(Step::HandOver(to)) => quorum.hand_over(to),
        None => {}
    }
}

fn is_unfit(metadata: &Metadata, node: NodeId) -> bool {
    metadata.is_slow(node) || metadata.is_demoted(node)
}

/// Returns true if records from a peer have just stopped arriving, since this node is the
/// controller. If the fault is its own, its larger changes would not reach the other nodes either.
/// A peer that is known to be sick or gone explains that by itself.
fn may_lose_large_packets(cluster: &ClusterState, metadata: &Metadata, now: Ticks) -> bool {
    let is_healthy = |node| metadata.is_live(node) && !is_unfit(metadata, node);
    let healthy = cluster.peers.contacts().filter(|it| is_healthy(it.0));
    let mut times = healthy.filter_map(|it| recent_block(it.1, now));
    times.any(|at| (cluster.leads_since).is_some_and(|it| at > it + LINK_SILENCE_MAX))
}

/// Returns when a peer's records stopped arriving, if that was recently.
fn recent_block(contact: &Contact, now: Ticks) -> Option<Ticks> {
    (contact.records_blocked_at).filter(|at| now.since(*at) < HAND_OVER_INTERVAL)
}

/// Returns the voter that should be the next controller: a healthy one with the longest log.
fn best_successor(peers: &Peers, quorum: &QuorumLog, now: Ticks) -> Option<NodeId> {
    let metadata = quorum.metadata();
    let is_responsive = |it: &Contact| it.link.is_some() && !it.is_silent(now);
    let can_lead =
        |it: &NodeId| metadata.is_live(*it) && peers.contact(*it).is_some_and(is_responsive);
    let voters = quorum.voters().voters.iter().copied().filter(can_lead);
    voters.max_by_key(|it| {
        let blocked_at = peers.contact(*it).and_then(|it| recent_block(it, now));
        (
            !is_unfit(metadata, *it),
            blocked_at.is_none(),
            quorum.match_index(*it),
            Reverse(*it),
        )
    })
}

/// Passes the role of a controller that is sick or demoted to a healthy voter, if there is one.
fn hand_over_if_due(cluster: &mut ClusterState, quorum: &mut QuorumLog, now: Ticks) {
    let successor = best_successor(&cluster.peers, quorum, now);
    let successor = successor.filter(|it| !is_unfit(quorum.metadata(), *it));
    // A change that is in flight would wait for the election.
    let is_settled = quorum.last() == quorum.metadata().version();
    // With a slow disk this node follows the next controller only seconds later, and could not ask
    // it for the transfer of its own partitions until then.
    let (metadata, node) = (quorum.metadata(), cluster.peers.local_node());
    let is_transferring = metadata.condition(node).slow == Some(SlowCause::Disk)
        && (metadata.sets()).any(|it| it.leader == Some(node) && metadata.is_transfer_due(it));
    let since = cluster.transferring_since.filter(|_| is_transferring);
    cluster.transferring_since = since.or(is_transferring.then_some(now));
    let waits = (cluster.transferring_since).is_some_and(|it| now.since(it) < HAND_OVER_INTERVAL);
    if let Some(successor) = successor.filter(|_| is_settled && !waits)
        && now.since(cluster.handed_over_at) >= HAND_OVER_INTERVAL
    {
        cluster.handed_over_at = now;
        quorum.hand_over(successor);
    }
}

/// Returns true if the silence of these nodes may be this node's own fault, because all of its
/// other links lose packets too, or it is known to be slow.
fn doubts_links(
    cluster: &ClusterState,
    is_slow: bool,
    silent: &[(NodeId, u64)],
    now: Ticks,
) -> bool {
    let has_exited = |(node, process): &(NodeId, u64)| {
        let contact = cluster.peers.contact(*node);
        contact.is_none_or(|it| it.has_ended || it.process != *process)
    };
    let mut others = (cluster.peers.contacts())
        .filter(|(node, it)| it.link.is_some() && silent.iter().all(|it| it.0 != *node))
        .peekable();
    !silent.is_empty()
        && !silent.iter().any(has_exited)
        && others.peek().is_some()
        && (is_slow || others.all(|it| cluster.slow_nodes.monitor.has_lost_packets(it.0, now)))
        && !is_planted("a controller trusts its links")
}

/// Returns the commands that fence dead or silent incarnations, or `None` if fencing must wait
/// until it is known whether other nodes failed too.
fn fences(
    cluster: &mut ClusterState,
    timeouts: &mut Timeouts,
    quorum: &mut QuorumLog,
    now: Now,
) -> Option<Vec<Command>> {
    let (now, at) = (now.ticks, now.wall);
    let leads_since = *cluster.leads_since.get_or_insert(now);
    let local_node = cluster.peers.local_node();
    let mut all = Vec::new();
    let mut is_undecided = false;
    // Fence a previous incarnation of this node.
    let unfenced = |node| {
        let member = quorum.metadata().member(node);
        member.filter(|member| member.state != NodeState::Gone)
    };
    let member = unfenced(local_node);
    if let Some(member) = member.filter(|it| it.process != cluster.peers.config().process) {
        all.push((local_node, member.process));
    }
    for (node, contact) in cluster.peers.contacts() {
        let Some(member) = unfenced(node) else {
            continue;
        };
        match contact.liveness(member.process, leads_since, now) {
            Liveness::Alive => {}
            Liveness::Undecided => is_undecided = true,
            Liveness::Failed => all.push((node, member.process)),
        }
    }
    let is_in_doubt = doubts_links(cluster, quorum.metadata().is_slow(local_node), &all, now);
    let must_wait = is_in_doubt || is_undecided && !all.is_empty();
    if timeouts.delays_fencing(must_wait, now) {
        // Nodes that are all in doubt must not pass the role on for ever.
        if is_in_doubt && now.since(leads_since) >= FENCING_DELAY_MAX {
            hand_over_if_due(cluster, quorum, now);
        }
        return None;
    }
    let command = |(index, (node, process)): (usize, &(NodeId, u64))| Command::FenceNode {
        node: *node,
        process: *process,
        at,
        also: all[index + 1..].iter().map(|(node, _)| *node).collect(),
    };
    Some(all.iter().enumerate().map(command).collect())
}
