//! In-flight requests that wait for replies from shards, including this one.

use std::collections::{BTreeMap, VecDeque};

use crate::api::configs::alter_configs::AlterConfigsCall;
use crate::api::fetch::FetchCall;
use crate::api::groups::GroupCall;
use crate::api::groups::find_coordinator::FindCoordinatorCall;
use crate::api::metadata::MetadataCall;
use crate::api::metadata::members::MemberCall;
use crate::api::metadata::removal_check::RemovalCheck;
use crate::api::queries::SentQuery;
use crate::api::security::SecurityCall;
use crate::api::shares::fetch::ShareCall;
use crate::api::shares::groups::ShareGroupCall;
use crate::api::topics::balance::BalanceCommandCall;
use crate::api::topics::create_partitions::CreatePartitionsCall;
use crate::api::topics::create_topics::CreateTopicsCall;
use crate::api::topics::delete_topics::DeleteTopicsCall;
use crate::api::topics::elect_leaders::ElectLeadersCall;
use crate::api::topics::internal_topics::WaitingRequest;
use crate::api::topics::reassignments::ReassignCall;
use crate::api::transactions::TransactionCall;
use crate::api::transactions::markers::MarkersCall;
use crate::api::update_features;
use crate::machine::Shard;
use crate::message::{Message, Outcome, RequestContext};
use crate::metadata::proposed_growth::ProposedGrowth;
use crate::timers::{Token, TokenOwner};
use crate::turn::Turn;
use thalweg_base::limits::MESH_CALLS_MAX;
use thalweg_base::{IdMap, ShardId};
use thalweg_cluster::Command;
use thalweg_cluster::deadline::Deadline;
use thalweg_replication::IsrChange;

use super::produce::call::{MirrorCall, ProduceCall};

/// A request in flight, with the part of its reply that is known.
#[derive(Debug)]
pub enum Call {
    Produce(Box<ProduceCall>),
    Mirror(Box<MirrorCall>),
    Fetch(Box<FetchCall>),
    Query(Box<SentQuery>),
    Group(Box<GroupCall>),
    Transaction(Box<TransactionCall>),
    Markers(Box<MarkersCall>),
    /// A ShareFetch or ShareAcknowledge request.
    Share(Box<ShareCall>),
    ShareGroup(Box<ShareGroupCall>),
    Proposal(Proposer),
}

/// What waits for the outcomes of metadata commands.
#[derive(Debug)]
pub enum Proposer {
    Metadata(Box<MetadataCall>),
    CreateTopics(Box<CreateTopicsCall>),
    DeleteTopics(Box<DeleteTopicsCall>),
    CreatePartitions(Box<CreatePartitionsCall>),
    AlterConfigs(Box<AlterConfigsCall>),
    ElectLeaders(Box<ElectLeadersCall>),
    Reassign(Box<ReassignCall>),
    FindCoordinator(Box<FindCoordinatorCall>),
    /// Any other request that needs internal topics.
    InternalTopics(Box<WaitingRequest>),
    /// The creation of the topics of `create.topics` that have these names.
    DeclaredTopics(Vec<String>),
    /// The allocation of a block of producer ids by shard 0.
    ProducerIdBlock,
    /// The wait for the current metadata, at start.
    CurrentMetadata,
    /// The note of this broker's safeguards.
    Safeguards,
    /// The node's registration, at start.
    Registration,
    /// The election of the partitions' leaders, at start.
    Election,
    /// An UnregisterBroker, AddRaftVoter or RemoveRaftVoter request.
    Member(Box<MemberCall>),
    /// A request to cordon a node, to end that, or to start the balancer.
    BalanceCommand(Box<BalanceCommandCall>),
    /// An UpdateFeatures request.
    Features(Box<update_features::FeaturesCall>),
    /// A change of users, ACLs or quotas.
    Security(Box<SecurityCall>),
    /// The commands of a listener update, which shard 0 proposes.
    ListenerUpdate,
    /// A proposed ISR expansion or shrink.
    Replicas(IsrChange),
    /// The switch of replicas to another shard of this node.
    ShardSwitch,
    /// A proposal whose outcome is ignored.
    Detached,
}

impl Call {
    /// Returns true if the call never waits for other clients, as fetches and group members may.
    /// `MESH_CALLS_MAX` limits the number of brief calls.
    fn is_brief(&self) -> bool {
        match self {
            Self::Fetch(_) | Self::Share(_) => false,
            Self::Group(call) => !call.waits(),
            Self::Produce(_)
            | Self::Mirror(_)
            | Self::Query(_)
            | Self::Transaction(_)
            | Self::Markers(_)
            | Self::ShareGroup(_)
            | Self::Proposal(_) => true,
        }
    }

    /// Returns how many partitions the call fetches and queries, for memory accounting.
    fn parts(&self) -> (usize, usize) {
        match self {
            Self::Fetch(call) => (call.part_count(), 0),
            Self::Query(sent) => (0, sent.call.parts.len()),
            _ => (0, 0),
        }
    }
}

/// All requests in flight of one shard.
#[derive(Debug, Default)]
pub struct Calls {
    open: IdMap<Token, Call>,
    /// The number of brief calls in `open`.
    brief: usize,
    /// The total partition count of all fetches in `open`.
    fetched_parts: usize,
    queried_parts: usize,
    pub growth: ProposedGrowth,
    /// DescribeLogDirs requests for all partitions, queued until `queried_parts` drops.
    pub waiting_log_dirs: VecDeque<RequestContext>,
    /// Committed changes of members and voters that the controller has yet to carry out.
    pub members: Vec<MemberCall>,
    /// UnregisterBroker requests that wait for an answer of their node, or for their next query.
    pub removal_checks: BTreeMap<Token, RemovalCheck>,
    /// Requests that wait for the controller's balancer.
    pub balance: IdMap<Token, RequestContext>,
}

impl Calls {
    #[inline(always)] // The kind of call is then known, and most of this falls away.
    pub fn open(&mut self, token: Token, call: Call) {
        self.brief += usize::from(call.is_brief());
        let (fetched, queried) = call.parts();
        self.fetched_parts += fetched;
        self.queried_parts += queried;
        self.open.insert(token, call);
    }

    /// Opens a call under a new token.
    pub fn start(&mut self, call: Call, turn: &mut Turn) -> Token {
        let token = turn.next_token(TokenOwner::Call);
        self.open(token, call);
        token
    }

    /// Proposes the node's own commands. `Shard::on_proposal_decided` gets the outcomes.
    pub fn propose(&mut self, commands: Vec<Command>, call: Proposer, turn: &mut Turn) {
        self.propose_until(None, commands, call, turn);
    }

    fn propose_until(
        &mut self,
        deadline: Option<Deadline>,
        commands: Vec<Command>,
        call: Proposer,
        turn: &mut Turn,
    ) -> Token {
        let token = self.start(Call::Proposal(call), turn);
        let message = match deadline {
            Some(deadline) => Message::ProposeUntil {
                token,
                commands,
                deadline,
            },
            None => Message::Propose { token, commands },
        };
        turn.send(ShardId::ZERO, message);
        token
    }

    pub fn is_open(&self, token: Token) -> bool {
        self.open.contains_key(&token)
    }

    pub fn get_mut(&mut self, token: Token) -> Option<&mut Call> {
        self.open.get_mut(&token)
    }

    pub fn close(&mut self, token: Token) -> Option<Call> {
        let call = self.open.remove(&token)?;
        self.brief -= usize::from(call.is_brief());
        let (fetched, queried) = call.parts();
        self.fetched_parts -= fetched;
        self.queried_parts -= queried;
        Some(call)
    }

    /// Returns the tokens of all in-flight fetches, oldest first.
    pub fn fetches(&self) -> Vec<Token> {
        let is_fetch = |call: &Call| matches!(call, Call::Fetch(_) | Call::Share(_));
        let open = self.open.iter().filter(|(_, call)| is_fetch(call));
        let mut tokens: Vec<Token> = open.map(|(token, _)| *token).collect();
        tokens.sort_unstable();
        tokens
    }

    /// Returns the total partition count of all in-flight fetches.
    pub fn fetched_parts(&self) -> usize {
        self.fetched_parts
    }

    /// Returns the total partition count of all in-flight queries.
    pub fn queried_parts(&self) -> usize {
        self.queried_parts
    }

    /// Returns the number of in-flight calls that count against `MESH_CALLS_MAX`.
    pub fn brief(&self) -> usize {
        self.brief
    }

    /// Returns true if so many calls are in flight that no more requests may be read.
    pub fn is_busy(&self) -> bool {
        self.brief >= MESH_CALLS_MAX
    }
}

impl Shard {
    /// Proposes commands to the controller, with the deadline of the call's request if it has one.
    pub(crate) fn propose(&mut self, commands: Vec<Command>, call: Proposer) {
        let deadline = self.deadline_of(&call);
        self.propose_until(deadline, commands, call);
    }

    /// Proposes commands, which count against the memory limits until they are decided.
    pub(crate) fn propose_until(
        &mut self,
        deadline: Option<Deadline>,
        commands: Vec<Command>,
        call: Proposer,
    ) {
        let (calls, metadata) = (&mut self.requests.calls, self.metadata.loaded());
        let growth = metadata.map(|it| calls.growth.estimate(&commands, it));
        let token = calls.propose_until(deadline, commands, call, &mut self.turn);
        calls.growth.insert(token, growth.unwrap_or_default());
    }

    /// Proposes each command on its own, and ignores the outcomes.
    pub(crate) fn propose_detached(&mut self, commands: impl IntoIterator<Item = Command>) {
        for command in commands {
            self.propose(vec![command], Proposer::Detached);
        }
    }

    /// Proposes a switch of shards. `on_shard_switch_decided` gets the outcome.
    pub(crate) fn propose_shard_switch(&mut self, command: Command) {
        self.propose(vec![command], Proposer::ShardSwitch);
    }

    /// Proposes topics or partitions, and before them the replica sets that they need.
    pub(super) fn propose_placed(&mut self, commands: Vec<Command>, call: Proposer) {
        let view = self.view();
        let missing = commands.iter().filter_map(|one| view.missing_sets(one));
        let missing: Vec<Command> = missing.collect();
        let deadline = self.deadline_of(&call).or(Some(self.default_deadline()));
        if !missing.is_empty() {
            self.propose_until(deadline, missing, Proposer::Detached);
        }
        self.propose_until(deadline, commands, call);
    }

    /// Completes the call whose metadata proposal shard 0 has decided.
    pub(crate) fn on_proposal_decided(&mut self, token: Token, outcomes: Vec<Outcome>) {
        self.requests.calls.growth.remove(token);
        let proposer = match self.requests.calls.close(token) {
            Some(Call::Proposal(proposer)) => proposer,
            Some(call) => unreachable!("{call:?} proposes nothing"),
            None => Proposer::Detached,
        };
        match proposer {
            Proposer::CurrentMetadata => self.on_current_metadata(),
            Proposer::Safeguards => self.safeguards.is_noting = false,
            Proposer::Registration => self.registered(&outcomes),
            Proposer::Election => self.leaders_elected(&outcomes),
            Proposer::Member(call) => self.on_member_decided(*call, &outcomes),
            Proposer::BalanceCommand(call) => self.on_balance_command_decided(*call, &outcomes),
            Proposer::Metadata(call) => self.topics_auto_created(*call, &outcomes),
            Proposer::CreateTopics(call) => {
                self.respond(call.context, &call.finish(&self.view(), &outcomes))
            }
            Proposer::DeleteTopics(call) => self.respond(call.context, &call.finish(&outcomes)),
            Proposer::FindCoordinator(call) => {
                self.respond(call.context, &call.finish(&self.view(), &outcomes))
            }
            Proposer::InternalTopics(waiting) => self.on_internal_topics_decided(waiting),
            Proposer::DeclaredTopics(names) => self.on_declared_topics_decided(&names, &outcomes),
            Proposer::CreatePartitions(call) => self.respond(call.context, &call.finish(&outcomes)),
            Proposer::AlterConfigs(call) => self.send_frame(call.context, call.finish(&outcomes)),
            Proposer::ElectLeaders(call) => self.continue_election(call, &outcomes),
            Proposer::Reassign(call) => self.continue_reassignment(call, &outcomes),
            Proposer::Features(call) => self.respond(call.context, &call.decided(&outcomes)),
            Proposer::Security(call) => self.finish_security_call(*call, &outcomes),
            Proposer::ProducerIdBlock => self.on_producer_id_block(&outcomes),
            Proposer::ListenerUpdate => {
                let step =
                    (self.listener_updates).on_decided(outcomes, &mut self.clients.listeners);
                self.run_listener_updates(step);
            }
            Proposer::Replicas(change) => {
                if let Some(cluster) = &mut self.cluster
                    && outcomes.iter().any(Result::is_err)
                {
                    cluster.replicator.on_isr_change_rejected(change);
                    if matches!(change, IsrChange::StepDown { .. }) {
                        self.replicas_changed();
                    }
                }
            }
            Proposer::ShardSwitch => self.on_shard_switch_decided(&outcomes),
            Proposer::Detached => {}
        }
        self.after_brief_call();
    }
}
