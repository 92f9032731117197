//! Runs the balancer on the controller's shard 0, and routes its requests between nodes and shards.
//!
//! `thalweg_cluster::balance` decides. Requests of clients enter through `balance`.

use thalweg_admin::InForce;
use thalweg_base::limits::QUERIES_PER_TURN_MAX;
use thalweg_base::{NodeId, ShardId};
use thalweg_cluster::balance::{
    BalanceCommand, BalanceRequest, BalanceResponse, Balancer, Context, SizePage,
};
use thalweg_cluster::{Command, QuorumLog};

use crate::machine::Shard;
use crate::message::{Message, PartIndex, RelayMessage, RequestId};
use crate::peer_protocol::request::{PeerRequest, PeerResponse};
use crate::timers::{Token, TokenOwner};

impl Shard {
    /// Advances the balancer, if this node is the controller. Runs on each peer tick of shard 0.
    pub(crate) fn run_balancer(&mut self) {
        let Some(commands) = self.with_balancer(Balancer::tick) else {
            return;
        };
        if let Some(quorum) = self.controller.as_mut().and_then(|it| it.quorum()) {
            for command in &commands {
                if quorum.propose_as_controller(command) {
                    log(command);
                }
            }
        }
        self.query_sizes();
    }

    /// Calls the balancer, or forgets it if this node is not the active controller.
    fn with_balancer<T>(
        &mut self,
        call: impl FnOnce(&mut Balancer, Context<'_>) -> T,
    ) -> Option<T> {
        let (cluster, controller) = (self.cluster.as_mut()?, self.controller.as_mut()?);
        let is_started = (controller.quorum()).is_some_and(QuorumLog::take_balance_start);
        let quorum = controller.quorum_ref();
        let Some((quorum, metadata)) = quorum.zip(quorum.and_then(QuorumLog::proposed)) else {
            cluster.balancer = None;
            return None;
        };
        let broker = InForce::of(&self.config.broker, self.config.node, Some(metadata));
        let context = Context {
            metadata,
            settings: &broker.balance_settings(),
            placements: quorum.placements(),
            now: self.turn.now.ticks,
        };
        let balancer = cluster.balancer.get_or_insert_default();
        if is_started {
            balancer.start(context);
        }
        Some(call(balancer, context))
    }

    fn query_sizes(&mut self) {
        while let Some(balancer) = self.cluster.as_mut().and_then(|it| it.balancer.as_mut())
            && let Some((id, node, request)) =
                balancer.next_query(|| self.turn.next_token(TokenOwner::Balancer).0)
        {
            self.send_balance_request(node, Token(id), request);
        }
    }

    /// Sends a request to any node, which may be this one. `on_balance_response` always follows.
    pub(in crate::api) fn send_balance_request(
        &mut self,
        to: NodeId,
        token: Token,
        it: BalanceRequest,
    ) {
        let id = (token, PartIndex(0));
        if to == self.config.node {
            self.route_balance_request(id, it)
        } else {
            self.send_to_peer(to, id, PeerRequest::Balance(it))
        }
    }

    /// Passes a request to the shard of this node that answers it.
    pub(crate) fn route_balance_request(&mut self, id: RequestId, request: BalanceRequest) {
        let shard = match request {
            BalanceRequest::Sizes { shard, .. } | BalanceRequest::Stored(shard) => shard,
            _ => ShardId::ZERO,
        };
        if !self.config.shards.contains(&shard) {
            // A node that has come back with fewer shards leads nothing on the others.
            let response = BalanceResponse::Sizes(SizePage::default());
            return self.complete_request(id, PeerResponse::Balance(response));
        }
        let message = Box::new(RelayMessage::Balance(request));
        self.turn.send(shard, Message::Relay(id, message));
    }

    pub(crate) fn answer_balance_request(
        &mut self,
        from: ShardId,
        id: RequestId,
        request: BalanceRequest,
    ) {
        let response = match request {
            BalanceRequest::Sizes { from, .. } => self.led_sizes(from),
            BalanceRequest::Stored(_) => Some(BalanceResponse::Stored {
                replicas: self.replicas.partitions.count(),
                copies: self.replicas.partitions.set_aside_count(),
            }),
            BalanceRequest::Plan(number) => self.with_balancer(|it, at| it.report(at, number)),
            BalanceRequest::ShardMoves(_) => {
                (self.shard_report()).map(|it| BalanceResponse::ShardMoves(Some(it)))
            }
            // The node that gets one of these from a client proposes it.
            BalanceRequest::Start
            | BalanceRequest::Cordon(_)
            | BalanceRequest::Uncordon(_)
            | BalanceRequest::Demote(_)
            | BalanceRequest::Promote(_) => None,
        };
        let response = PeerResponse::Balance(response.unwrap_or(BalanceResponse::Unavailable));
        let message = Box::new(RelayMessage::Response(response));
        self.turn.send(from, Message::Relay(id, message));
    }

    fn led_sizes(&self, from: usize) -> Option<BalanceResponse> {
        let slots = from..from.saturating_add(QUERIES_PER_TURN_MAX);
        let journal = &self.replicas.journal;
        let (sizes, next) = self.replicas.partitions.led_sizes(journal, slots);
        let sizes = sizes.into_iter().map(|(stream, bytes)| (stream.0, bytes.0));
        let page = SizePage {
            sizes: sizes.collect(),
            next,
            free_bytes: journal.disk_space().map(|it| it.usable.0),
            bytes_to_mark: journal.bytes_to_mark().map(|it| it.0),
            deletable_bytes: self.deletable_bytes(),
        };
        (self.metadata.is_current).then_some(BalanceResponse::Sizes(page))
    }

    /// Takes the response to a client's request, to the check of a removal, or to a query of sizes.
    pub(crate) fn on_balance_response(&mut self, token: Token, response: BalanceResponse) {
        if let Some(context) = self.requests.calls.balance.remove(&token) {
            return self.respond_to_balance(context, &response);
        }
        if let Some(check) = self.requests.calls.removal_checks.remove(&token) {
            return self.on_removal_check_response(check, &response);
        }
        let page = match response {
            BalanceResponse::Sizes(page) => Some(page),
            _ => None,
        };
        // A query can fail while it is sent. The next tick then goes on, to avoid recursion.
        let may_continue = page.is_some();
        if let Some(balancer) = self.cluster.as_mut().and_then(|it| it.balancer.as_mut()) {
            balancer.on_sizes(token.0, page, self.turn.now.ticks);
        }
        if may_continue {
            self.query_sizes();
        }
    }
}

pub(super) fn log(command: &Command) {
    match command {
        Command::Balance(BalanceCommand::Cordon(node)) => {
            thalweg_base::info!("node {} is cordoned: its replicas move to others", node.0)
        }
        Command::Balance(BalanceCommand::Uncordon(node)) => {
            thalweg_base::info!("node {} takes replicas again", node.0)
        }
        Command::Balance(BalanceCommand::CordonDead(node)) => thalweg_base::warn!(
            "node {} has been down for auto.balance.dead.node.ms: its replicas move to others",
            node.0
        ),
        Command::Balance(BalanceCommand::UncordonDead(node)) => thalweg_base::info!(
            "node {} is no longer replaced: it is back, or 'thalweg cluster status' says why",
            node.0
        ),
        Command::Balance(BalanceCommand::Throttle(Some(rate))) => thalweg_base::info!(
            bytes_per_second = rate,
            "the controller is moving replicas: 'thalweg cluster balance' shows its plan"
        ),
        Command::Balance(BalanceCommand::Throttle(None)) => {
            thalweg_base::info!("the controller has stopped moving replicas")
        }
        _ => {}
    }
}
