//! One node of several: what links to others, the quorum and replicas mean for the whole shard.
//!
//! Every shard has links to those of its number on other nodes, and replicates over them. Shard 0's
//! links carry the quorum's letters too, and `quorum` is what it does besides.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use crate::admin::replicas::Several;
use crate::base::{NodeId, Now, Seldom, ShardId, Span, Ticks};
use crate::cluster::growth::Growth;
use crate::cluster::quorum::Odd;
use crate::cluster::{
    Command, Findings, LEVEL, ListenerAddress, Metadata, NodeFacts, NodeState, Placement,
    QuorumLog, Refusal,
};
use crate::groups::OFFSETS_TOPIC;
use crate::journal::Journal;
use crate::replication::{
    FOLLOWER_RATE, Frame, IsrChange, LEADER_RATE, Repairer, Replicator, ShardStorage,
};
use crate::runtime::{Actions, BlockPool};
use crate::shares::SHARES_TOPIC;
use crate::txn::TRANSACTIONS_TOPIC;

use super::api::calls::Call;
use super::api::transactions::links::{TxnLinks, is_question};
use super::clients::callers::Callers;
use super::config::ShardConfig;
use super::config::cluster::ClusterConfig;
use super::connection::peer_frames::First;
use super::health::{Journals, REPAIR};
use super::machine::Shard;
use super::message::{Message, Outcome};
use super::peers::awaited::Waiting;
use super::peers::claim::Refused;
use super::peers::events::Comings;
use super::peers::{News, Peers};
use super::stop::{EXIT_STORAGE, Leaving};
use super::timers::Timer;

/// How often links, silence and replicas are looked at, on average.
const TICK: Span = Span::millis(50);
/// The first byte of a letter of the quorum.
const LETTER: u8 = First::Letter as u8;
/// The sender has the cluster's metadata from now on.
pub(super) const JOINED: u8 = First::Joined as u8;
/// A node that was given up while it lives asks to be taken in again this often.
const RETURN_WAIT: Span = Span::seconds(1);

/// What a shard has besides, as part of a cluster.
pub struct Nodes {
    pub peers: Peers,
    pub replicator: Replicator,
    pub(super) repairer: Repairer,
    pub(super) txn_links: TxnLinks,
    pub(super) journals: Journals,
    /// The registration was refused for now.
    must_register: bool,
    /// This node hands over what it leads, to stop then.
    pub(super) leaving: Option<Leaving>,
    /// Since when this node leads the quorum.
    pub(super) leads_since: Option<Ticks>,
    /// It did in the last turn, and knew all that earlier leaders had decided.
    pub(super) decides: bool,
    /// A node has gone or come: the cluster is to be looked after in this turn.
    pub(super) is_alarmed: bool,
    /// When links, silence and replicas are looked at next.
    tick_at: Ticks,
    /// The metadata for which replica sets were prepared.
    pub(super) prepared: u64,
    /// When this node last asked to be taken in again.
    returned: Ticks,
    /// The processes that follow the quorum from its beginning, as they had nothing.
    pub(super) admitted: BTreeMap<NodeId, u64>,
    /// Clients that came too early.
    pub(super) callers: Callers,
    pub(super) waiting: Waiting,
    /// When the log last said that the list of nodes lacks one.
    pub(super) unlisted: Seldom,
    /// When an error of a follower was last logged.
    follower_errors: Seldom,
    pub(super) comings: Comings,
    /// Who is about to get a vote, while this node leads the quorum.
    pub(super) growth: Growth,
}

impl Nodes {
    pub fn new(config: &ShardConfig, shard: ShardId, pool: BlockPool) -> Option<Box<Self>> {
        let cluster = config.cluster.clone()?;
        let mut replicator = Replicator::new(config.node, shard);
        let rates = [LEADER_RATE, FOLLOWER_RATE].map(|key| config.broker.number(key));
        replicator.set_static_rates(rates);
        Some(Box::new(Self {
            callers: Callers::new(pool.clone()),
            waiting: Waiting::default(),
            unlisted: Seldom::default(),
            follower_errors: Seldom::default(),
            comings: Comings::of(shard),
            peers: Peers::new(config.node, shard, cluster, pool),
            replicator,
            repairer: Repairer::default(),
            txn_links: TxnLinks::default(),
            journals: Journals::default(),
            must_register: false,
            leaving: None,
            leads_since: None,
            decides: false,
            is_alarmed: false,
            tick_at: Ticks(0),
            prepared: 0,
            returned: Ticks(0),
            admitted: BTreeMap::new(),
            growth: Growth::default(),
        }))
    }

    pub fn end_turn(&mut self, actions: &mut Actions<Message>) {
        self.peers.end_turn(actions);
        self.callers.end_turn(actions);
    }

    /// `has_left`: the node had handed over what it led, to stop.
    fn link_ended(&mut self, node: NodeId, has_left: bool, journal: &Journal, now: Now) {
        self.replicator.link_ended(node, journal, now);
        self.peers.lost(node, has_left, now.ticks);
    }
}

impl Shard {
    /// What decides where replicas go. None: there is one node, or the metadata is not known yet.
    pub(super) fn several(&self) -> Option<Several<'_>> {
        let nodes = self.nodes.as_ref()?;
        let voters = &self.metadata.quorum.voters[..];
        Some(Several {
            known: self.metadata.known()?,
            broker: self.metadata.in_force(&self.config),
            decides_alone: voters.first().copied().filter(|_| voters.len() == 1),
            listed: nodes.peers.config().peers.len(),
        })
    }

    /// Where the partitions of a topic go that was not described by anybody.
    pub(super) fn default_placement(&self, is_internal: bool) -> Placement {
        self.several()
            .map_or(Placement::Spread, |several| several.usual(is_internal))
    }

    /// The replica sets that a topic needs, if they are not all there.
    pub(super) fn missing_sets(&self, command: &Command) -> Option<Command> {
        let command = self.sets_of(command)?;
        let decided = self.metadata.known()?.decide(&command);
        decided.is_ok().then_some(command)
    }

    /// The replica sets that a topic needs.
    pub(super) fn sets_of(&self, command: &Command) -> Option<Command> {
        let (Command::CreateTopic { placement, .. } | Command::CreatePartitions { placement, .. }) =
            command
        else {
            return None;
        };
        let Placement::Replicated { replicas, kind } = placement.clone() else {
            return None;
        };
        if self.metadata.known()?.creates_relaxed(command) {
            return Some(Command::PrepareRelaxedSets { replicas, kind });
        }
        Some(Command::PrepareSets { replicas, kind })
    }

    /// Proposes topics or partitions, and before them the replica sets that they need.
    pub(super) fn propose_placed(&mut self, commands: Vec<Command>, call: Call) {
        let missing = commands.iter().filter_map(|one| self.missing_sets(one));
        let missing: Vec<Command> = missing.collect();
        if !missing.is_empty() {
            self.propose(missing, Call::Detached);
        }
        self.propose(commands, call);
    }

    /// Shard 0 of one of several nodes: registers, as soon as it is known with whom.
    pub(super) fn register_in_cluster(&mut self, config: &ClusterConfig) {
        let (node, shards) = (self.config.node, self.config.shards.clone());
        let commands = vec![
            Command::RegisterNode { node, shards },
            self.enrollment(config),
        ];
        self.propose(commands, Call::Registration);
    }

    pub(super) fn enrollment(&self, config: &ClusterConfig) -> Command {
        let peer = config.peer(self.config.node);
        let facts = Arc::new(NodeFacts {
            process: config.process,
            state: NodeState::Live,
            listeners: self.registered_listeners(config),
            peer: peer.map_or_else(String::new, |own| format!("{}:{}", own.host, own.port)),
            journals: config.journals.clone(),
            troubled: self.troubled_shards(),
            room: self.least_room(),
            level: LEVEL,
            rack: self.config.rack().map(str::to_owned),
            relaxes_by_default: self.metadata.topic_configs.relax_by_default(),
        });
        Command::EnrollNode {
            node: self.config.node,
            facts,
            found: Findings::default(),
        }
    }

    /// The listeners as they are now. All but the first can be changed at runtime.
    pub(super) fn registered_listeners(&self, config: &ClusterConfig) -> Vec<ListenerAddress> {
        let own = config.peer(self.config.node);
        let host = own.map_or("", |own| &own.host);
        let first = config.listeners.first();
        let all = self.clients.listeners.addresses.listeners.iter();
        let others = all.filter(|it| first.is_none_or(|first| first.name != it.name));
        let others = others.map(|it| it.registration(host));
        first.cloned().into_iter().chain(others).collect()
    }

    /// The others gave this node up, as a link was cut, or as it did nothing for long. It lives.
    fn return_to_cluster(&mut self) {
        let (now, node) = (self.turn.now.ticks, self.config.node);
        let own = self.metadata.known().and_then(|known| known.member(node));
        let state = own.map(|own| (own.process, own.state));
        let Some(nodes) = &mut self.nodes else {
            return;
        };
        let config = nodes.peers.config().clone();
        let is_given_up = state == Some((config.process, NodeState::Gone));
        if is_given_up && nodes.leaving.is_none() && now.since(nodes.returned) >= RETURN_WAIT {
            nodes.returned = now;
            let command = self.enrollment(&config);
            self.propose(vec![command], Call::Detached);
        }
    }

    /// The others know another process as this node, and it lives.
    fn end_if_refused(&mut self) {
        let node = self.config.node;
        let own = self.metadata.known().and_then(|known| known.member(node));
        let Some(nodes) = &self.nodes else {
            return;
        };
        let process = nodes.peers.config().process;
        let is_registered = own.is_some_and(|own| own.process == process);
        let refused = nodes.peers.refused.filter(Refused::is_final);
        if let Some(refused) = refused.filter(|_| !is_registered) {
            tracing::error!(
                by = refused.by.0,
                "another process runs as node {}, and the cluster stays with that one: this one \
                 ends. Its data directory is a copy of the other's, or both were given one number. \
                 Nothing is lost by removing a copy",
                node.0
            );
            self.life.exit_code = Some(EXIT_STORAGE);
        }
    }

    /// True if the registration is to be tried again: another process of this node has ended, and
    /// the others do not know it yet.
    pub(super) fn is_to_register_again(&mut self, outcomes: &[Outcome]) -> bool {
        let lives = |outcome: &Outcome| matches!(outcome, Err(Refusal::NodeLives { .. }));
        let again = outcomes.iter().any(lives);
        if let Some(nodes) = &mut self.nodes {
            nodes.must_register = again;
        }
        again
    }

    /// Shard 0 of one of several nodes: takes over all that was decided until it registered.
    pub(super) fn adopt_metadata(&mut self) -> bool {
        let controller = self.controller.as_mut();
        let Some(quorum) = controller.and_then(|own| own.quorum()) else {
            return true;
        };
        self.metadata.known = Some(quorum.metadata().clone());
        self.metadata.is_current = true;
        self.load_broker_configs();
        self.open_partitions()
    }

    /// The metadata is another than before: sets have other leaders or replicas.
    pub(super) fn replicas_changed(&mut self) {
        let (Some(nodes), Some(known)) = (&mut self.nodes, &self.metadata.known) else {
            return;
        };
        let mut seat = self.owner.seat();
        let tokens = nodes.replicator.metadata_changed(known, &mut seat);
        self.owner.depose(tokens, &mut self.turn.outbox);
        let is_led = |place| self.metadata.is_led_here(place);
        if let Some(topic) = known.topic(OFFSETS_TOPIC) {
            self.coordinator
                .follow_leaders(topic, is_led, &mut self.turn);
        }
        if let Some(topic) = known.topic(TRANSACTIONS_TOPIC) {
            self.transactions
                .follow_leaders(topic, is_led, &mut self.turn);
        }
        if let Some(topic) = known.topic(SHARES_TOPIC) {
            self.shares.follow_leaders(topic, is_led, &mut self.turn);
        }
    }

    /// Dials, listens to silence, and looks after the cluster.
    pub(super) fn peers_tick(&mut self) {
        let Some(nodes) = &mut self.nodes else {
            return;
        };
        let now = self.turn.now.ticks;
        if now < nodes.tick_at {
            // A node is to be dialled again before that.
            return nodes.peers.dial(now);
        }
        // At an even pace two nodes could ask for votes at the same time, again and again.
        nodes.tick_at = now + Span(TICK.0 / 2 + self.turn.random.below(TICK.0));
        self.turn.timers.set(nodes.tick_at, Timer::Peers);
        let known = self.metadata.known();
        let version = known.map_or(0, Metadata::version);
        nodes.peers.note_version(version, now);
        let process_of = |node| Some(known?.member(node)?.process);
        nodes.peers.know_registered(process_of);
        nodes.peers.tick(now);
        nodes.callers.tick(now);
        self.owner.end_late(now, &mut self.turn.outbox);
        nodes.replicator.tick(self.turn.now);
        self.judge_journal();
        let Some(nodes) = &mut self.nodes else {
            return;
        };
        if std::mem::take(&mut nodes.must_register) {
            let config = nodes.peers.config().clone();
            self.register_in_cluster(&config);
        }
        if self.controller.is_some() {
            self.end_if_refused();
            self.find_quorum();
            self.tend_cluster();
            self.return_to_cluster();
            self.update_registration();
            self.tell_quorum();
            self.explain_wait();
            self.tell_unlisted();
        }
    }

    /// What happened on the links.
    pub(super) fn hear_peers(&mut self) {
        let now = self.turn.now;
        let Some(nodes) = &mut self.nodes else {
            return;
        };
        let all = std::mem::take(&mut nodes.peers.news);
        let is_heard = !all.is_empty();
        let (mut questions, mut lost) = (Vec::new(), Vec::new());
        for news in all {
            if let News::Frame(_, frame) = &news
                && frame.first() == Some(&LETTER)
                && let Some(controller) = self.controller.as_mut()
                && controller.is_undecided()
                && !controller.was_alone()
            {
                // A leader takes this node in.
                let seed = self.turn.random.next_u64();
                controller.join_quorum(self.config.node, &self.owner.journal, seed);
            }
            let quorum = self.controller.as_mut().and_then(|own| own.quorum());
            nodes.is_alarmed |= matches!(news, News::Began(_) | News::Gone);
            match news {
                News::Began(node) => {
                    nodes.comings.link_began(node);
                    nodes.replicator.link_began(node, &self.owner.journal, now);
                    if nodes.peers.has_quorum {
                        // It may have come to know the metadata after it had greeted.
                        let joined = vec![Bytes::from_static(&[JOINED])];
                        nodes.peers.send_to(node, joined, now.ticks);
                    }
                    if let Some(quorum) = quorum {
                        quorum.link_began(node);
                    }
                }
                News::Ended(node) => {
                    let has_left = self.metadata.known().is_some_and(|it| it.is_leaving(node));
                    nodes.link_ended(node, has_left, &self.owner.journal, now);
                    lost.push(node);
                    nodes.comings.link_ended(node, now.ticks);
                }
                News::Gone => {}
                News::Frame(node, frame) if is_question(&frame) => questions.push((node, frame)),
                News::Frame(node, frame) if frame.first() == Some(&JOINED) => {
                    nodes.peers.has_joined(node);
                }
                News::Frame(node, frame) => {
                    let seat = self.owner.seat();
                    if !nodes.hear_frame(node, &frame, quorum, seat, now) {
                        nodes.peers.break_off(node);
                    }
                }
            }
        }
        self.hear_txn_links(lost, questions);
        if is_heard {
            self.admit_voters();
        }
    }

    /// Sends what was sealed, confirms what was flushed, commits what enough replicas have.
    pub(super) fn replicate(&mut self) {
        let now = self.turn.now;
        let Some(nodes) = &mut self.nodes else {
            return;
        };
        let reads = std::mem::take(&mut self.owner.follower_reads);
        let mut seat = self.owner.seat();
        for done in reads {
            nodes.replicator.read_ended(done, &mut seat, now);
        }
        for node in nodes.replicator.end_turn(&mut seat, now) {
            nodes.peers.break_off(node);
        }
        for (node, frame) in nodes.replicator.frames() {
            nodes.peers.send_to(node, frame.encode(), now.ticks);
        }
        if let Some(quorum) = self.controller.as_mut().and_then(|own| own.quorum()) {
            for (node, letter) in quorum.letters() {
                let pieces = vec![Bytes::from_static(&[LETTER]), letter.into()];
                nodes.peers.send_to(node, pieces, now.ticks);
            }
        }
        for (set, error) in nodes.replicator.errors() {
            if nodes.follower_errors.may(now.ticks, Span::seconds(10)) {
                tracing::error!(
                    ?set,
                    ?error,
                    "this follower cannot store what its leader sent, and stays out of the ISR"
                );
            }
        }
        for change in nodes.replicator.wishes() {
            self.propose_isr_change(change);
        }
    }

    fn propose_isr_change(&mut self, change: IsrChange) {
        let command = match change {
            IsrChange::Enter { set, version, node } => {
                // The one that has confirmed it. Another may be there by now, with another disk.
                let linked = self.nodes.as_ref().and_then(|it| it.peers.contact(node));
                Command::EnterInSync {
                    set,
                    version,
                    node,
                    process: linked.map_or(0, |contact| contact.process),
                }
            }
            IsrChange::Leave {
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
                let by = self.config.node;
                if is_committed {
                    tracing::error!(?set, "its leader has lost records that this node has");
                } else {
                    tracing::debug!(?set, "this node has a longer log than the leader");
                }
                Command::DistrustLeader { set, epoch, by }
            }
            IsrChange::Resign { set, epoch, to } => {
                tracing::error!(
                    ?set,
                    "this disk has lost records, so another replica takes over; they are truncated \
                     if they were never committed, or else repaired once every node runs this \
                     version"
                );
                let by = to;
                Command::DistrustLeader { set, epoch, by }
            }
        };
        self.propose(vec![command], Call::Replicas(change));
    }

    /// The quorum has decided about a replica.
    pub(super) fn on_isr_change_decided(&mut self, change: IsrChange, outcomes: &[Outcome]) {
        if let Some(nodes) = self
            .nodes
            .as_mut()
            .filter(|_| outcomes.iter().any(Result::is_err))
        {
            nodes.replicator.refused(change);
        }
    }
}

impl Nodes {
    /// False: no sound node says that.
    fn hear_frame(
        &mut self,
        node: NodeId,
        frame: &Bytes,
        quorum: Option<&mut QuorumLog>,
        mut seat: ShardStorage<'_>,
        now: Now,
    ) -> bool {
        match (frame.first(), quorum) {
            (Some(&LETTER), Some(quorum)) => {
                hear_letter(&frame[1..], node, quorum, &mut self.peers, now)
            }
            // It is not known yet with whom this node belongs.
            (Some(&LETTER), None) => true,
            (Some(&REPAIR), _) => self.repairer.on_frame(node, &frame.slice(1..)),
            _ => Frame::decode(frame)
                .is_some_and(|frame| self.replicator.hear(node, frame, &mut seat, now)),
        }
    }
}

/// False: it is not from a sound node, or this one has lost something. The link is to be closed.
fn hear_letter(
    letter: &[u8],
    from: NodeId,
    quorum: &mut QuorumLog,
    peers: &mut Peers,
    now: Now,
) -> bool {
    let Err(odd) = quorum.hear(from, letter) else {
        return true;
    };
    match odd {
        Odd::Malformed => tracing::error!(?from, "a bad letter"),
        Odd::Parted if peers.may_complain(from, now.ticks) => tracing::error!(
            "this node and node {} were told different decisions about topics and replicas, so one \
             of them stays apart and keeps what it has. This happens when most disks of a cluster \
             are put back to an older state. Put all back to the same state; or give the one that \
             `thalweg cluster status` does not show an empty disk, and its newer records are lost",
            from.0,
        ),
        Odd::Parted => {}
        Odd::Lost => {
            tracing::error!(
                ?from,
                "the disk has lost metadata: it comes from the other nodes"
            );
            quorum.forget_place();
            peers.forget_cluster();
        }
    }
    false
}
