//! What shard 0 does for the quorum: it finds one, and acts as the controller while its node leads
//! it. The controller admits new nodes, fences dead ones, ends overdue elections, and creates and
//! deletes replica sets.
//!
//! A node that has lost the quorum may have been replaced: it turns producers away, and members
//! of groups, who may reach the new leaders; its metadata names none. What is committed stays so,
//! and is read on, as from an isolated broker of Kafka. What the broker itself writes waits: if
//! nothing has happened meanwhile, all goes on where it was.

use std::cmp::Reverse;
use std::sync::Arc;

use bytes::Bytes;

use crate::admin::InForce;
use crate::admin::replicas::{Several, count};
use crate::base::{NodeId, Now, Span, Ticks, is_planted};
use crate::cluster::growth::{Follower, STEADY};
use crate::cluster::quorum::Change as VoterChange;
use crate::cluster::timeouts::Timeouts;
use crate::cluster::{
    Command, INTERNAL_TOPICS, MINIMUM, NodeState, Placement, QuorumLog, Replicas, SetKind, Topic,
};
use crate::log::Overrides;

use super::cluster::{JOINED, Nodes};
use super::machine::Shard;
use super::message::Message;
use super::metadata::controller::Controller;
use super::metadata::quorum_seen::QuorumSeen;
use super::peers::Peers;

/// A node without a link is fenced after this time.
const LOST_MAX: Span = Span::millis(300);
/// A node with a silent link is fenced after this time.
const SILENCE_MAX: Span = Span::millis(1_500);

impl Shard {
    /// A node that has never been in a quorum founds one if it has metadata that only it knows, or
    /// if all the others are as empty and it is the first of them. Else it waits to be taken in.
    pub(super) fn find_quorum(&mut self) {
        let (Some(nodes), Some(controller)) = (&mut self.nodes, &mut self.controller) else {
            return;
        };
        if controller.is_undecided() {
            let mut contacts = nodes.peers.contacts();
            let (node, seed) = (self.config.node, self.turn.random.next_u64());
            if contacts.any(|(_, it)| it.link.is_some() && it.has_quorum) {
                controller.join_quorum(node, &self.owner.journal, seed);
            } else {
                let mut contacts = nodes.peers.contacts();
                let is_first = contacts.all(|(other, it)| it.link.is_some() && node < other);
                if is_first && !controller.has_lost() || controller.was_alone() {
                    let (id, journal) = (&self.config.cluster_id, &mut self.owner.journal);
                    match controller.found(node, id, journal, seed) {
                        Ok(()) => tracing::info!("this node begins a cluster, which others join"),
                        Err(error) => tracing::error!(?error, "this node can not begin a cluster"),
                    }
                }
            }
        }
        if let Some(quorum) = controller.quorum() {
            let cluster = quorum.metadata().cluster_id();
            // Metadata without entries of the quorum was cut off while it came in.
            let is_in = !cluster.is_empty() && quorum.last() > 0;
            if is_in && nodes.peers.cluster != cluster {
                nodes.peers.cluster = cluster.to_owned();
                nodes.peers.has_quorum = true;
                let now = self.turn.now.ticks;
                nodes.peers.send_to_all(&Bytes::from_static(&[JOINED]), now);
            }
            quorum.tick();
        }
    }

    /// Once a turn: looks after the others at once if one of them has gone or come, or if this node
    /// has just begun to decide about them.
    pub(super) fn tend_if_alarmed(&mut self) {
        let (Some(nodes), Some(controller)) = (&mut self.nodes, &self.controller) else {
            return;
        };
        let decides = controller.seen_quorum().is_some_and(QuorumLog::decides);
        let begins = decides && !nodes.decides;
        nodes.decides = decides;
        if std::mem::take(&mut nodes.is_alarmed) || begins {
            self.tend_cluster();
            self.settle_metadata();
        }
    }

    /// True if this node, which is about to stop, leads the metadata and another could. That one is
    /// asked to: the voter that has most of it already.
    pub(super) fn leads_metadata_for_others(&mut self) -> bool {
        let (Some(nodes), Some(controller)) = (&self.nodes, &mut self.controller) else {
            return self.metadata.quorum.leader == Some(self.config.node);
        };
        let Some(quorum) = controller.quorum().filter(|quorum| quorum.leads()) else {
            return false;
        };
        let known = quorum.metadata();
        let can_lead = |node: &NodeId| {
            let contact = nodes.peers.contact(*node);
            known.is_there(*node) && contact.is_some_and(|it| it.link.is_some())
        };
        let voters = quorum.voters().voters.iter().copied().filter(can_lead);
        let heir = voters.max_by_key(|node| (quorum.reached(*node), Reverse(*node)));
        if let Some(heir) = heir {
            quorum.hand_over(heir);
        }
        heir.is_some()
    }

    /// Shard 0: every shard may be asked who leads the metadata, and must know if nobody can tell.
    pub(super) fn tell_quorum(&mut self) {
        let controller = self.controller.as_ref();
        let quorum = controller.and_then(Controller::seen_quorum);
        let mut seen = quorum.map(QuorumSeen::of).unwrap_or_default();
        let now = self.turn.now.ticks;
        let peers = self.nodes.as_ref().map(|nodes| &nodes.peers);
        let missed = peers.and_then(|peers| peers.lost_quorum(&seen.voters, seen.leader, now));
        if let Some(missed) = missed {
            seen = seen.cut_off_from(missed);
        }
        seen.empty = peers.map(Peers::empty).unwrap_or_default();
        let nodes = self.nodes.as_mut();
        let is_current = nodes.is_none_or(|nodes| nodes.peers.is_current(&seen.voters, now));
        // This would hide the second bug, if a test plants it.
        let bugs = ["an unsure leader judges", "old producer state judges"];
        seen.is_unsure = !is_current && !bugs.into_iter().any(is_planted);
        seen.was_current = self.metadata.quorum.was_current || is_current && seen.voters.len() > 1;
        if seen == self.metadata.quorum {
            return;
        }
        match (self.metadata.quorum.is_cut_off(), seen.is_cut_off()) {
            // A journal that is being sealed takes no changes, whatever room its disk has.
            _ if self.life.stopping.is_some() => {}
            (false, true) if seen.missed.is_empty() => tracing::warn!(
                "the disk has no room for changes of the metadata, or is too slow for them: until \
                 they are written, this node takes records only for partitions that it alone has"
            ),
            (false, true) => tracing::warn!(
                "most nodes do not answer, or the one that leads the metadata does not (no answer \
                 from {}): until they do, this one takes records only for partitions that it \
                 alone has",
                NodeId::list(&seen.missed)
            ),
            (true, false) if self.metadata.quorum.missed.is_empty() => {
                tracing::info!("the metadata is up to date again: this node goes on");
            }
            (true, false) => tracing::info!("the other nodes answer again: this one goes on"),
            _ => {}
        }
        self.turn
            .tell_others(|| Message::Quorum(Box::new(seen.clone())));
        self.learn_quorum(seen);
    }

    pub(super) fn learn_quorum(&mut self, seen: QuorumSeen) {
        let is_cut_off = seen.is_cut_off();
        self.owner.is_unsure = is_cut_off || seen.is_unsure;
        self.owner.was_current = seen.was_current;
        self.metadata.quorum = seen;
        self.owner.cut_off(is_cut_off, &mut self.turn.outbox);
    }

    /// Does the controller's periodic work, if this node leads the quorum.
    pub(super) fn tend_cluster(&mut self) {
        let now = self.turn.now;
        let (Some(nodes), Some(controller)) = (&mut self.nodes, &mut self.controller) else {
            return;
        };
        let Some(quorum) = controller.quorum() else {
            return;
        };
        if !quorum.leads() {
            if let Some(leader) = quorum.leader() {
                let contact = nodes.peers.contact(leader);
                if contact.is_some_and(|it| it.link.is_none() && it.has_ended) {
                    quorum.leader_is_gone(leader);
                }
            }
            nodes.leads_since = None;
            nodes.growth.forget();
            self.metadata.timeouts = Timeouts::default();
            return;
        }
        if !quorum.decides() {
            return;
        }
        change_voters(nodes, quorum, now.ticks);
        let Some(fences) = fences(nodes, &mut self.metadata.timeouts, quorum, now) else {
            // An election now could choose a node that is dead.
            return;
        };
        let mut is_busy = false;
        for command in fences {
            // What this leader sees is worth nothing once another leads: so this is no proposal.
            is_busy |= quorum.decree(&command);
        }
        if !is_busy {
            self.tend_sets();
        }
    }

    /// The controller's work on replica sets. What follows from the metadata alone is done once per
    /// version.
    fn tend_sets(&mut self) {
        let now = self.turn.now.ticks;
        let Some(several) = self.several() else {
            return;
        };
        let usual = usual_sets(several);
        let minimum = InForce::fixed(&self.config.broker).number(MINIMUM);
        let minimum = u16::try_from(minimum.unwrap_or(1)).unwrap_or(u16::MAX);
        let mut commands = preparations(several, &usual);
        commands.extend(self.lone_topics(several));
        let (Some(nodes), Some(controller)) = (&mut self.nodes, &mut self.controller) else {
            return;
        };
        let Some(quorum) = controller.quorum() else {
            return;
        };
        let known = quorum.metadata();
        let election = self.metadata.timeouts.overdue_election(known, now);
        let deletion = self.metadata.timeouts.sweep(known, &usual, now);
        let is_new = std::mem::replace(&mut nodes.prepared, known.version()) != known.version();
        if is_new {
            commands.extend(known.minimum_changes(minimum));
            commands.extend(known.durability_changes());
            // This also elects where a set without a leader waits for nothing any more.
            commands.push(Command::PreferLeaders { of: None });
        } else {
            commands.clear();
        }
        for command in election.iter().chain(&deletion).chain(&commands) {
            quorum.decree(command);
        }
    }

    /// Steps towards more votes follow each other at once: until most nodes have one, the cluster
    /// does not survive this node.
    pub(super) fn admit_voters(&mut self) {
        let (Some(nodes), Some(controller)) = (&mut self.nodes, &mut self.controller) else {
            return;
        };
        let quorum = controller.quorum().filter(|quorum| quorum.leads());
        if let Some(quorum) = quorum.filter(|quorum| quorum.decides()) {
            change_voters(nodes, quorum, self.turn.now.ticks);
        }
    }

    /// A single node had these alone, and the cluster is whole now: without them no group would
    /// survive that node.
    fn lone_topics(&self, several: Several<'_>) -> Vec<Command> {
        let peers = self
            .nodes
            .iter()
            .map(|nodes| nodes.peers.config().peers.len());
        if peers.sum::<usize>() != several.known.nodes().len() {
            return Vec::new();
        }
        let replicas = several.by_default(true);
        let factor = count(&replicas);
        let Placement::Replicated { kind, .. } =
            several.placement(replicas, &Overrides::new(), true)
        else {
            return Vec::new();
        };
        let quorum = self.controller.as_ref().and_then(Controller::seen_quorum);
        let votes = quorum.map_or(0, |quorum| quorum.voters().voters.len());
        if votes < usize::from(kind.min_in_sync) {
            // The one that decides alone would wait for others here.
            return Vec::new();
        }
        let topics = INTERNAL_TOPICS.iter();
        let topics = topics.filter_map(|name| several.known.topic(name));
        let is_lone = |topic: &&Arc<Topic>| topic.partitions().any(|place| place.set.is_none());
        let command = |topic: &Arc<Topic>| Command::ReplicateTopic {
            id: topic.id,
            factor,
            kind: kind.clone(),
        };
        let mut commands: Vec<Command> = topics.filter(is_lone).map(command).collect();
        if !commands.is_empty() {
            let replicas = Replicas::Factor(factor);
            commands.insert(0, Command::PrepareSets { replicas, kind });
        }
        commands
    }
}

/// The replication factor and the kind of set of a topic with default settings, and of an internal
/// one. These sets exist before a topic needs them, and are never deleted.
fn usual_sets(several: Several<'_>) -> Vec<(u16, SetKind)> {
    let usual = |is_internal| {
        let replicas = several.by_default(is_internal);
        match several.placement(replicas, &Overrides::new(), is_internal) {
            Placement::Replicated { replicas, kind } => Some((count(&replicas), kind)),
            Placement::Spread | Placement::Among(_) | Placement::Listed(_) => None,
        }
    };
    [false, true].into_iter().filter_map(usual).collect()
}

/// Commands that create the usual sets. There are none while a node is missing: the sets without
/// it would soon be useless, so they are made only for a topic that is created meanwhile.
fn preparations(several: Several<'_>, usual: &[(u16, SetKind)]) -> Vec<Command> {
    let known = several.known;
    let is_complete = known.nodes().len() >= several.listed;
    if !is_complete || !known.nodes().all(|(node, _)| known.is_there(node)) {
        return Vec::new();
    }
    let command = |(factor, kind): &(u16, SetKind)| Command::PrepareSets {
        replicas: Replicas::Factor(*factor),
        kind: kind.clone(),
    };
    usual.iter().map(command).collect()
}

/// Takes nodes in that are there, and gives votes. One that has lost its disk has none before it
/// has caught up.
fn change_voters(nodes: &mut Nodes, quorum: &mut QuorumLog, now: Ticks) {
    let mut seen = Vec::new();
    for (node, contact) in nodes.peers.contacts() {
        let is_there = contact.link.is_some();
        // The change that took its vote away may have been lost with a leadership.
        let has_vote = quorum.voters().voters.contains(&node);
        let is_admitted = nodes.admitted.get(&node) == Some(&contact.process) && !has_vote;
        let is_empty = !contact.has_quorum && !is_admitted;
        if is_there && (!quorum.voters().contains(node) || is_empty) {
            if quorum.change_voters(VoterChange::Learner(node)) {
                nodes.admitted.insert(node, contact.process);
            }
            continue;
        }
        let is_heard = is_there && now.since(contact.heard) < SILENCE_MAX;
        let reached = quorum.reached(node);
        seen.push(Follower {
            node,
            process: Some(contact.process).filter(|_| is_heard && contact.has_quorum),
            has_all: reached.is_some_and(|it| it > 0 && it + 10 >= quorum.last()),
        });
    }
    let wait = || match quorum.metadata().has_lone_data() {
        true => STEADY,
        false => Span(0),
    };
    let next = nodes.growth.next(quorum.voters(), &seen, now, wait);
    if let Some(change) = next {
        quorum.change_voters(change);
    }
}

/// Returns the commands that fence processes which have ended or are silent. None: they must wait
/// until it is known whether other nodes have failed with them.
fn fences(
    nodes: &mut Nodes,
    timeouts: &mut Timeouts,
    quorum: &QuorumLog,
    now: Now,
) -> Option<Vec<Command>> {
    let (now, at) = (now.ticks, now.wall);
    let leads_since = *nodes.leads_since.get_or_insert(now);
    let own = nodes.peers.own();
    let mut all = Vec::new();
    let mut is_undecided = false;
    // A former process of this node.
    let unfenced = |node| {
        let member = quorum.metadata().member(node);
        member.filter(|member| member.state != NodeState::Gone)
    };
    let member = unfenced(own);
    if let Some(member) = member.filter(|it| it.process != nodes.peers.config().process) {
        all.push((own, member.process));
    }
    for (node, contact) in nodes.peers.contacts() {
        let Some(member) = unfenced(node) else {
            continue;
        };
        // A node that this process has never heard may be starting.
        let since = if contact.process == 0 {
            leads_since
        } else {
            contact.heard
        };
        let silence = now.since(since);
        let is_gone = match contact.link {
            Some(_) => contact.has_replaced(member.process, now) || silence >= SILENCE_MAX,
            None => contact.has_lost(member.process) || silence >= LOST_MAX,
        };
        if is_gone {
            all.push((node, member.process));
        } else {
            let is_linked = contact.link.is_some() && contact.process == member.process;
            is_undecided |= !is_linked || contact.is_silent(now);
        }
    }
    let must_wait = is_undecided && !all.is_empty();
    if timeouts.delays_fencing(must_wait, now) {
        return None;
    }
    let command = |(place, (node, process)): (usize, &(NodeId, u64))| Command::FenceNode {
        node: *node,
        process: *process,
        at,
        also: all[place + 1..].iter().map(|(node, _)| *node).collect(),
    };
    Some(all.iter().enumerate().map(command).collect())
}
