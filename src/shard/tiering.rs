//! Connects the crate `tier` to the shard's metadata, config and messages. The requests of clients
//! that wait for it are in `partitions::tiered`.

use crate::machine::Shard;
use crate::message::{Message, TierMessage};
use thalweg_base::ShardId;
use thalweg_cluster::Command;
use thalweg_runtime::Actions;
use thalweg_tier::{Context, Hold, Tiering};

impl Shard {
    pub(super) fn on_tier_message(&mut self, from: ShardId, message: TierMessage) {
        match message {
            TierMessage::Completed(completion) => {
                let (replicas, now) = (&mut self.replicas, self.turn.now.ticks);
                (replicas.tiering).on_completed(completion, &mut replicas.partitions, now);
            }
            TierMessage::Holds(holds) => _ = self.metadata.tier_holds.insert(from, holds),
        }
    }

    /// Does the work of tiered storage that is due, and hands its requests to the driver.
    #[inline]
    pub(super) fn continue_tiering(&mut self, actions: &mut Actions<Message>) {
        if (self.replicas.tiering.wake_at()).is_some_and(|at| at <= self.turn.now.ticks) {
            self.step_tiering(actions);
        }
    }

    #[inline(never)]
    fn step_tiering(&mut self, actions: &mut Actions<Message>) {
        self.with_tiering(Tiering::step);
        match self.metadata.image().filter(|_| self.is_tiering_open()) {
            Some(metadata) => self.replicas.continue_tiered(metadata, &mut self.turn),
            None => self.replicas.fail_tiered(&mut self.turn.outbox),
        }
        let tiering = &mut self.replicas.tiering;
        let completed = |it| Message::Tier(Box::new(TierMessage::Completed(it)));
        tiering.take_requests(&mut actions.store, completed);
        let commands = std::mem::take(&mut tiering.output.commands);
        self.propose_detached(commands.into_iter().map(Command::Tier));
    }

    /// Does the periodic work, and tells all shards if the holds have changed, since any may
    /// receive DescribeCluster.
    pub(super) fn tick_tiering(&mut self) {
        self.configure_tiering();
        self.with_tiering(Tiering::tick);
        let holds = self.replicas.tiering.holds(self.turn.now.ticks);
        let known = self.metadata.tier_holds.entry(self.id).or_default();
        if *known != holds {
            let message = || Message::Tier(Box::new(TierMessage::Holds(holds.clone())));
            self.turn.broadcast(message);
            *known = holds;
        }
    }

    /// Returns each reason why records may not move and, if it applies on a shard of this node, its
    /// description.
    pub(crate) fn tier_holds(&self) -> [(&'static str, Option<String>); Hold::ALL.len()] {
        Hold::ALL.map(|hold| {
            let mut shards = self.metadata.tier_holds.values();
            (hold.reason(), shards.find_map(|it| it.get(&hold)).cloned())
        })
    }

    /// Acts on the tiered partitions that retention has just checked.
    pub(super) fn retain_tiered(&mut self) {
        self.with_tiering(Tiering::apply_retention);
    }

    /// Applies the broker's config and its place in the cluster, if any topic is or was tiered.
    pub(crate) fn configure_tiering(&mut self) {
        let image = self.metadata.image();
        let Some(image) =
            image.filter(|it| it.has_tiered_topics() || it.tiers().identity.is_some())
        else {
            return;
        };
        let (broker, node) = (self.metadata.broker_config(&self.config), self.config.node);
        let rate = |key| {
            let rate = broker.number(key).filter(|rate| *rate < i64::MAX)?;
            Some(
                rate.unsigned_abs()
                    .div_ceil(self.config.shards.len() as u64),
            )
        };
        let settings = &mut self.replicas.tiering.settings;
        settings.copy_rate = rate("remote.log.manager.copy.max.bytes.per.second");
        settings.fetch_rate = rate("remote.log.manager.fetch.max.bytes.per.second");
        settings.probes_store = self.id == ShardId::ZERO && image.is_broker(node);
        let is_lowest = || image.brokers().find(|it| image.is_live(*it)) == Some(node);
        settings.maintains_bucket =
            settings.probes_store && (self.cluster.is_none() || is_lowest());
        self.replicas.tiering.wake();
    }

    fn is_tiering_open(&self) -> bool {
        self.lifecycle.stopping.is_none() && !self.replicas.has_failed()
    }

    fn with_tiering(&mut self, work: fn(&mut Tiering, &mut Context<'_>)) {
        if let Some(metadata) = self.metadata.image().filter(|_| self.is_tiering_open()) {
            let (replicas, turn) = (&mut self.replicas, &mut self.turn);
            let (journal, log) = (&mut replicas.journal, &mut replicas.partitions);
            replicas.tiering.settings.is_read_only = self.config.defaults.is_bucket_read_only;
            let mut context =
                Context::new(journal, log, metadata, &mut turn.random, turn.now.ticks);
            work(&mut replicas.tiering, &mut context);
        }
    }
}
