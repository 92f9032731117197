//! One run: a cluster forms, clients work while faults come and go, everything heals, and the
//! checks follow.

use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};

use super::super::clients::Committer;
use super::super::consumer_group::SimGroup;
use super::admin::{Admin, FIRST_TOPIC, draw_topic};
use super::balance::Operator;
use super::consumer::Consumer;
use super::coverage::OVERFLOWS;
use super::deleted_offsets::DeletedOffsets;
use super::faults::{Faults, repair_all, restart};
use super::features::Feature;
use super::focus::Focus;
use super::groups::{ClassicMember, ShareMember, StreamsMember};
use super::lag::Metrics;
use super::ledger::PartitionId;
use super::members::Members;
use super::mirrored::Mirrored;
use super::moves::Mover;
use super::omitted_keys;
use super::operator::{AcksOneWriter, Commands};
use super::outline::DiskLoss;
use super::producer::Producer;
use super::scenario::{Scenario, restore_limits};
use super::secured::Security;
use super::sick_nodes::SickNodes;
use super::sim::{Noticed, Sim, is_logged};
use super::tombstones::Tombstones;
use super::transactions::Transactor;
use super::unclean::{UncleanPartition, elect_after_last_disk_is_lost};
use super::widths::Widths;
use crate::broker::text;
use thalweg_base::Span;
use thalweg_base::random::Random;
use thalweg_runtime::sim::{Tally, logged};
use thalweg_wire::messages::FindCoordinatorRequest;

/// The group whose offsets are committed without members.
pub const GROUP: &str = "committers";
/// The log line that marks deliberate disk damage, after which nodes may log errors.
pub const DAMAGE_BEGINS: &str = "the simulator has damaged a healthy disk";
pub const ERROR_LOGGED: &str = "a node with healthy disks logged an error";
const STEP: Span = Span::millis(5);
/// A timeout longer than any that a healed cluster may have to wait out.
const TIMEOUT: Span = Span::seconds(35);
/// The longest backoff for a journal that was repeatedly full or hung.
const DISK_BACKOFF_MAX: Span = Span::seconds(60);

pub struct Outcome {
    pub violations: BTreeMap<&'static str, String>,
    pub events: Vec<String>,
    pub tally: Tally,
}

pub struct Groups {
    pub committer: Committer,
    pub consumer_group: SimGroup,
    pub classic: ClassicMember,
    pub streams: StreamsMember,
    pub share: ShareMember,
    deleted_offsets: DeletedOffsets,
}

pub struct Run {
    pub sim: Sim,
    pub faults: Faults,
    pub admin: Admin,
    pub balance: Option<Operator>,
    sick_nodes: Option<SickNodes>,
    widths: Option<Widths>,
    pub mover: Option<Mover>,
    pub producers: Vec<Producer>,
    pub transactors: Vec<Transactor>,
    pub consumers: Vec<Consumer>,
    pub groups: Option<Groups>,
    pub unclean: Option<UncleanPartition>,
    pub tombstones: Option<Tombstones>,
    pub mirrored: Option<Mirrored>,
    pub security: Option<Security>,
    pub metrics: Option<Metrics>,
    pub members: Option<Members>,
    pub commands: Option<Commands>,
    pub writer: Option<AcksOneWriter>,
    /// The partitions that have their producers and consumers.
    assigned: BTreeSet<PartitionId>,
    /// The version of the metadata that each node had last.
    pub versions: Vec<u64>,
    /// Whether the clients run at all.
    pub may_connect: bool,
    /// Whether clients start new writes.
    pub is_writing: bool,
    pub is_admin_active: bool,
}

pub fn run(scenario: Scenario) -> Outcome {
    run_until(scenario, None)
}

/// Runs a scenario, but ends it at the first violation of `last_check`.
pub fn run_until(scenario: Scenario, last_check: Option<&'static str>) -> Outcome {
    scenario.apply_limits();
    let mut run = Run::new(scenario);
    run.sim.last_check = last_check;
    let mut act = || {
        if let Err(panic) = catch_unwind(AssertUnwindSafe(|| run.run()))
            && !panic.is::<Noticed>()
        {
            let text = panic.downcast_ref::<String>().map(String::as_str);
            let text = text.or(panic.downcast_ref::<&str>().copied());
            run.sim.violate("panic", text.unwrap_or("").to_owned());
        }
    };
    let mut log = Vec::new();
    if is_logged() {
        act();
    } else {
        log = logged(act);
    }
    let mut sim = run.sim;
    sim.last_check = None;
    for (limit, event) in OVERFLOWS {
        sim.tally.add(event, limit.has_overflowed().into());
    }
    restore_limits();
    for line in log.iter().take_while(|it| !it.contains(DAMAGE_BEGINS)) {
        // A disk that takes 100 ms for each operation can go too long without a finished write.
        let is_slowed = sim.scenario.has(Feature::SickNodes) && line.contains("ailment=Hung");
        let is_error = line.contains(" ERROR ") && !line.contains(omitted_keys::REFUSAL);
        if is_error && sim.scenario.has_healthy_disks() && !is_slowed {
            sim.violate(ERROR_LOGGED, line.clone());
        } else if line.contains("the metadata was replaced by a snapshot") {
            sim.tally.hit("event: snapshot on a running node");
        }
    }
    Outcome {
        violations: sim.violations,
        events: sim.events,
        tally: sim.tally,
    }
}

impl Run {
    fn new(scenario: Scenario) -> Self {
        let transactors = scenario.focus.map_or(2, Focus::transactors);
        let mut sim = Sim::new(scenario);
        sim.configure_dead_nodes();
        let members = sim.scenario.stream_of(Feature::Members);
        let members = members.map(|random| Members::new(random, &sim.cluster));
        let nodes = sim.cluster.machines();
        Self {
            members,
            commands: (sim.scenario.stream_of(Feature::Commands))
                .map(|it| Commands::new(it, nodes)),
            writer: None,
            faults: Faults::new(nodes),
            admin: Admin::new(&mut sim),
            balance: Operator::of(&mut sim),
            sick_nodes: SickNodes::of(&sim),
            widths: Widths::of(&mut sim),
            mover: sim.scenario.stream_of(Feature::Moves).map(Mover::new),
            producers: (0..2).map(|it| Producer::new(&mut sim, it)).collect(),
            transactors: (2..2 + transactors)
                .map(|it| Transactor::new(&mut sim, it, it >= 3))
                .collect(),
            consumers: Vec::new(),
            groups: None,
            unclean: None,
            tombstones: None,
            mirrored: (sim.scenario.stream_of(Feature::MirrorAppends)).map(Mirrored::new),
            security: None,
            metrics: (sim.scenario.has(Feature::Metrics)).then(|| Metrics::new(nodes)),
            assigned: BTreeSet::new(),
            versions: vec![0; nodes],
            may_connect: true,
            is_writing: true,
            is_admin_active: false,
            sim,
        }
    }

    fn run(&mut self) -> Option<()> {
        self.count_scenario();
        self.form()?;
        self.is_admin_active = true;
        if let Some(focus) = self.sim.scenario.focus {
            self.inject_focused_faults(focus)?;
            self.end_changes();
            self.heal()?;
            self.check_all()?;
            return self.check_isolated_leader();
        }
        let duration = self.sim.scenario.duration;
        self.inject_faults(Span(duration.0 / 2));
        if self.sim.scenario.has(Feature::HugeBatch) {
            self.producers[0].send_huge_batch(&mut self.sim);
        }
        if self.sim.random.one_in(2) && !self.sim.scenario.faults.is_empty() {
            self.outage()?;
            if self.sim.scenario.disk_loss == DiskLoss::Replaced {
                self.heal()?;
            }
        }
        self.cut_power_after_change()?;
        self.begin_upgrade();
        self.inject_faults(Span(duration.0 / 2));
        self.end_changes();
        // A rollback can go unnoticed if the only other eligible replica stays away for seconds.
        let may_stay_away =
            self.sim.scenario.disk_loss != DiskLoss::Replaced || self.sim.suspects.is_empty();
        if self.sim.random.one_in(3) && may_stay_away && !self.sim.scenario.faults.is_empty() {
            repair_all(&mut self.sim);
            self.check_status();
        }
        self.heal()?;
        self.finish_upgrade()?;
        self.outlive_dead_node()?;
        self.check_copies_end()?;
        if self.sim.backup.is_some() {
            super::restored_metadata::start_with_backup(&mut self.sim);
            self.heal()?;
        }
        self.operate_under_load()?;
        self.check_removed_node()?;
        self.check_all()?;
        self.check_expiry()?;
        if self.has_final_procedure() {
            return self.operate_finally();
        }
        if !self.sim.scenario.has_healthy_disks() || self.sim.random.one_in(8) {
            self.check_placement();
        } else {
            self.check_tolerated_fault()?;
        }
        self.check_wiped_controllers();
        Some(())
    }

    /// Checks that the moves which the cluster has started by itself end, now that it is healthy.
    fn check_copies_end(&mut self) -> Option<()> {
        self.check_shards_get_even()?;
        self.check_balancing_ends()?;
        self.until("a move between shards does not end", |run| {
            !run.sim.cluster.has_shard_move()
        })
    }

    /// Stops the admin clients after the faults, and removes the quota.
    fn end_changes(&mut self) {
        self.is_admin_active = false;
        self.sim.scenario.enlargements = 0;
        (self.security.iter_mut()).for_each(|it| it.changes.remove_quota());
    }

    fn count_scenario(&mut self) {
        let scenario = self.sim.scenario.clone();
        self.sim.event("scenario", format_args!("{scenario:?}"));
        let (shards, encrypting) = (&scenario.shards, self.sim.cluster.encrypting.len());
        for (condition, kind) in [
            (encrypting > 1, "cluster: encrypted links"),
            (scenario.secured.is_some(), "cluster: secured"),
            (shards.len() == 1, "cluster: 1 node"),
            (shards.len() == 7, "cluster: 7 nodes"),
            (shards.contains(&8), "cluster: 8 shards"),
            (
                shards.iter().any(|it| *it != shards[0]),
                "cluster: unequal shards",
            ),
            (
                scenario.has(Feature::Growth),
                "cluster: grown from one node",
            ),
            (
                scenario.has(Feature::Growth) && shards.iter().any(|it| *it < shards[0]),
                "cluster: joined with fewer shards",
            ),
        ] {
            self.sim.tally.add(kind, u64::from(condition));
        }
    }

    /// Starts the nodes, creates the first topics, and starts the groups.
    fn form(&mut self) -> Option<()> {
        let sim = &mut self.sim;
        if sim.scenario.has(Feature::Growth) {
            // A single node may have a peer port before it has any peers.
            let has_peer_port = sim.random.one_in(2);
            let listed = std::mem::replace(&mut sim.cluster.listed, 1);
            sim.cluster.boot_as(0, has_peer_port);
            sim.cluster.listed = listed;
            sim.cluster
                .until("the single node serves", |it| it.serves(0));
            sim.cluster.create_topic(0, "older-than-the-cluster", 2);
            if sim.random.one_in(2) {
                // The coordinators are then on all shards of this node, too.
                for kind in [0, 1] {
                    let request = FindCoordinatorRequest::default().with_key(text("any"));
                    sim.cluster.call(0, &request.with_key_type(kind), 3);
                }
            }
            sim.cluster.kill(0);
        }
        sim.boot_all();
        let is_healthy = |run: &mut Self| run.sim.is_healthy();
        self.is_writing = false;
        // The clients would be denied until every node has their ACLs.
        self.may_connect = self.sim.scenario.secured.is_none();
        self.until("the cluster does not form", is_healthy)?;
        self.check_internal_topics_grow()?;
        if let Some(security) = Security::create(&mut self.sim) {
            let are_applied = |run: &mut Self| security.changes.are_applied(&mut run.sim);
            self.until("a node does not get the ACLs", are_applied)?;
            (self.security, self.may_connect) = (Some(security), true);
        }
        for topic in [FIRST_TOPIC, "second"] {
            let request = draw_topic(&mut self.sim, topic).with_timeout_ms(30_000);
            self.sim
                .event("topic", format_args!("{:?}", request.topics[0]));
            let response = self.sim.cluster.call(0, &request, 7);
            assert_eq!(response.topics[0].error_code, 0, "{response:?}");
        }
        let sim = &mut self.sim;
        self.unclean =
            (sim.scenario.has(Feature::UncleanElections)).then(|| UncleanPartition::create(sim));
        self.tombstones = sim
            .scenario
            .has(Feature::Tombstones)
            .then(|| Tombstones::create(sim));
        sim.follow_metadata();
        let topic = sim.metadata.topic(FIRST_TOPIC)?.id;
        let mut random = || Random::with_seed(sim.random.next_u64());
        self.groups = Some(Groups {
            committer: Committer::new(FIRST_TOPIC, GROUP, random()),
            consumer_group: SimGroup::new(FIRST_TOPIC, 2, random()),
            classic: ClassicMember::new(sim),
            streams: StreamsMember::new(sim),
            share: ShareMember::new(sim, PartitionId { topic, index: 0 }),
            deleted_offsets: DeletedOffsets::new(sim),
        });
        self.is_writing = true;
        Some(())
    }

    fn inject_faults(&mut self, span: Span) {
        let end = self.sim.now() + span;
        omitted_keys::begin(&mut self.sim);
        while self.sim.now() < end {
            self.sim.keep_active();
            self.sim.limit_memory(true);
            self.step();
            let sim = &mut self.sim;
            self.faults.step(sim);
            omitted_keys::inject(sim);
            super::shard_moves::inject(sim);
            self.sick_nodes.iter_mut().for_each(|it| it.inject(sim));
            self.widths.iter_mut().for_each(Widths::inject);
            super::restored_metadata::inject(sim);
            self.members.iter_mut().for_each(|it| it.inject(sim));
            self.commands.iter_mut().for_each(|it| it.inject(sim));
            if let Some(tombstones) = &mut self.tombstones
                && sim.scenario.disk_loss == DiskLoss::RecordBits
                && sim.random.one_in(100)
            {
                let node = sim.random.below(sim.cluster.nodes as u64) as usize;
                tombstones.damage(sim, node, false);
            }
        }
        omitted_keys::end(&mut self.sim);
        self.sim.limit_memory(false);
    }

    /// Repairs everything, starts all nodes, and waits until the cluster is healthy.
    pub fn heal(&mut self) -> Option<()> {
        repair_all(&mut self.sim);
        let was_admin_active = std::mem::take(&mut self.is_admin_active);
        let mut operator = None;
        self.until("the cluster does not heal", |run| {
            elect_after_last_disk_is_lost(&mut run.sim, &mut operator);
            for node in 0..run.sim.cluster.nodes {
                if !run.sim.cluster.is_up(node) {
                    restart(&mut run.sim, node);
                }
            }
            let is_settled = run.members.iter_mut().all(|it| it.settle(&run.sim));
            is_settled && run.busy_operators().is_empty() && run.sim.is_healthy()
        })?;
        (operator.iter_mut()).for_each(|it| it.disconnect(&mut self.sim.cluster));
        self.is_admin_active = was_admin_active;
        Some(())
    }

    /// Names the admin clients that wait for a response.
    pub fn busy_operators(&self) -> Vec<&'static str> {
        let all = [
            ("ACLs", self.security.iter().all(|it| it.changes.is_idle())),
            ("moves", self.mover.iter().all(Mover::is_idle)),
            ("members", !self.sim.is_changing_members),
            ("admin", self.admin.is_idle()),
            ("demotions", self.sick_nodes.iter().all(SickNodes::is_idle)),
            ("widths", self.widths.iter().all(Widths::is_idle)),
            (
                "commands",
                self.commands.iter().all(|it| it.is_idle(self.sim.now())),
            ),
        ];
        let busy = all.into_iter().filter(|(_, is_idle)| !is_idle);
        busy.map(|(name, _)| name).collect()
    }

    pub fn advance(&mut self, span: Span) {
        let end = self.sim.now() + span;
        while self.sim.now() < end {
            self.step();
        }
    }

    /// Advances time by `span` while clients write at the scenario's full rate.
    pub fn advance_under_load(&mut self, span: Span) {
        self.sim.active_until = self.sim.now() + span;
        self.advance(span);
    }

    /// Steps until the condition holds. If it never does, that is a violation of `check`.
    pub fn until(
        &mut self,
        check: &'static str,
        mut condition: impl FnMut(&mut Self) -> bool,
    ) -> Option<()> {
        let backoff =
            Span(DISK_BACKOFF_MAX.0 * u64::from(self.sim.scenario.has(Feature::DiskFaults)));
        let end = self.sim.now() + TIMEOUT + backoff;
        while !condition(self) {
            if self.sim.now() > end {
                let cluster = &mut self.sim.cluster;
                let states: Vec<_> = (0..cluster.nodes).map(|it| cluster.state(it)).collect();
                let detail = format!("{}\n{}", self.stalled(), states.join("\n"));
                self.sim.violate(check, detail);
                return None;
            }
            self.advance(Span::millis(20));
        }
        Some(())
    }

    pub fn step(&mut self) {
        let sim = &mut self.sim;
        sim.cluster.advance(STEP);
        sim.follow_metadata();
        sim.check_copies();
        omitted_keys::check(sim);
        self.commands.iter_mut().for_each(|it| it.step(sim));
        self.writer.as_mut().and_then(|it| it.step(sim));
        self.members.iter_mut().for_each(|it| it.step(sim));
        self.metrics.iter_mut().for_each(|it| it.step(sim));
        for (node, version) in self.versions.iter_mut().enumerate() {
            *version = sim
                .cluster
                .metadata(node)
                .map_or(*version, |it| it.version());
        }
        if self.may_connect {
            self.step_clients();
        }
    }

    fn step_clients(&mut self) {
        let sim = &mut self.sim;
        for partition in sim.ledger.live() {
            if self.assigned.insert(partition) {
                let is_first = sim.ledger.partitions[&partition].topic == FIRST_TOPIC;
                let second = usize::from(is_first || sim.random.one_in(2));
                let producers = self.producers[..=second].iter_mut();
                producers.for_each(|it| it.assign(sim, partition));
                let reads_committed = !sim.random.one_in(3);
                self.consumers
                    .push(Consumer::new(sim, partition, reads_committed));
            }
        }
        self.consumers.retain(|it| sim.ledger.is_live(it.partition));
        self.consumers.iter_mut().for_each(|it| it.step(sim));
        let is_writing = self.is_writing;
        self.producers
            .iter_mut()
            .for_each(|it| it.step(sim, is_writing));
        let Some(groups) = &mut self.groups else {
            return;
        };
        self.admin.step(sim, self.is_admin_active);
        self.sick_nodes.iter_mut().for_each(|it| it.step(sim));
        self.widths.iter_mut().for_each(|it| it.step(sim));
        (self.balance.iter_mut()).for_each(|it| it.step(sim, self.is_admin_active));
        (self.mover.iter_mut()).for_each(|it| it.step(sim, self.is_admin_active));
        if let Some(security) = &mut self.security {
            security.step(sim, self.is_admin_active, is_writing);
        }
        (self.unclean.iter_mut()).for_each(|it| it.step(sim, is_writing));
        (self.mirrored.iter_mut()).for_each(|it| it.step(sim, is_writing));
        self.transactors
            .iter_mut()
            .for_each(|it| it.step(sim, is_writing));
        if is_writing {
            // Commits would otherwise be most of what a run writes.
            if sim.random.one_in(sim.pause(40).0 / STEP.0) {
                groups.committer.step(&mut sim.cluster);
                groups.consumer_group.step(&mut sim.cluster);
            }
            groups.classic.step(sim);
            groups.streams.step(sim);
            groups.share.step(sim);
            groups.deleted_offsets.step(sim);
            self.tombstones.iter_mut().for_each(|it| it.step(sim));
        }
    }
}
