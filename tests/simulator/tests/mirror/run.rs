//! One random run: the copy under faults, the checks of logs and consumers, and the standby.

use std::collections::BTreeMap;

use super::access;
use super::admin::Admin;
use super::checks::LOST;
use super::client::Client;
use super::consumers::{Member, consume_all, partitions_of};
use super::ledger::{EARLY, ORDERS, TEMPORARY, UNCLEAN};
use super::operator::{Operator, names};
use super::plan::{Ending, Plan};
use super::producers::Workload;
use super::resets;
use super::world::{FORWARD, NEW, OLD, Outcome, Shared, Site, Stop, Task, World, simulate};
use thalweg_base::Span;
use thalweg_wire::mirror::MirrorState;

pub const GROUPS: [&str; 2] = ["billing", "shipping"];
pub const REFUSED_EARLY: &str = "check: promote refused a topic in use";
pub const FORCED: &str = "ending: promoted by force";
pub const STALLS: &str = "a consumer makes no progress on the target";

pub struct Run {
    pub shared: Shared,
    pub plan: Plan,
    pub operator: Operator,
    pub producers: Vec<Task>,
    pub members: BTreeMap<&'static str, Task>,
    pub mirrors: Vec<Task>,
    pub consumers: Vec<Task>,
}

pub fn run(plan: Plan) -> Outcome {
    simulate(plan.seed, plan.scenarios(), async |shared| {
        shared.event("plan", format_args!("{plan:?}"));
        let is_backup = plan.ending == Ending::Backup;
        let mut run = Run {
            shared: shared.clone(),
            operator: Operator::new(shared, FORWARD).with(|options| options.keep = is_backup),
            plan: plan.clone(),
            producers: Vec::new(),
            members: BTreeMap::new(),
            mirrors: Vec::new(),
            consumers: Vec::new(),
        };
        run.run().await
    })
}

impl Run {
    async fn run(&mut self) -> Option<()> {
        let (shared, plan) = (self.shared.clone(), self.plan.clone());
        shared.with(|world| world.transit.old_kafka = plan.is_old_kafka.then_some(OLD));
        if plan.has_logins {
            shared.with(World::require_logins);
        }
        shared.form().await?;
        let mut admin = Admin::new(&shared, OLD);
        admin.create_first_topics(plan.has_unclean_elections).await;
        self.producers = self.workload(OLD, None).start(&shared);
        self.start_members(OLD);
        self.consumers.push(consume_all(&shared, NEW));
        // Without topic ids, only a different log shows that a topic was created again.
        let mut admins = vec![
            Admin::start(&shared, !plan.is_old_kafka),
            resets::start(&shared),
        ];
        if plan.has_logins {
            admins.push(access::start_changes(&shared).await);
        }
        self.begin_copy().await?;
        let operator = self.operator.clone();
        let commands = shared.spawn(async move |_, stop| operate(&operator, &stop).await);
        let elections =
            (plan.has_unclean_elections).then(|| Admin::start_unclean_elections(&shared));
        shared.sleep(plan.duration).await;
        if plan.ending == Ending::Standby {
            drop((admins, commands, elections));
            return self.lose_source().await;
        }
        // What happens while no mirror runs is found by `status` and `verify` alone.
        let is_unattended = shared.one_in(3);
        if is_unattended {
            self.mirrors.clear();
            shared.sleep_up_to(2_500).await;
        }
        drop((commands, elections));
        shared.with(World::end_faults);
        shared.finish(admins).await?;
        self.stop_applications().await?;
        shared.heal().await?;
        self.until_stable(OLD).await?;
        if is_unattended {
            self.operator.check_claims_at_rest().await;
            self.start_mirrors(self.operator.clone());
        }
        self.settle().await?;
        match plan.ending {
            Ending::CaughtUp => self.end_with_agreement().await,
            Ending::Backup => Some(()),
            Ending::Restore => self.restore_source().await,
            _ => self.migrate().await,
        }
    }

    /// Starts the mirror and the faults. A first start takes many requests, so if it always had
    /// faults, few records would be copied while they last.
    async fn begin_copy(&mut self) -> Option<()> {
        let shared = self.shared.clone();
        let is_calm = !shared.one_in(4);
        if !is_calm {
            shared.with(World::begin_faults);
        }
        shared.sleep_up_to(if is_calm { 300 } else { 1_000 }).await;
        self.start_mirrors(self.operator.clone());
        if is_calm {
            let copying = shared.until(|world| world.transit.progress.bytes_copied > 0);
            shared.require("the copy does not begin", copying).await?;
            shared.with(World::begin_faults);
        }
        Some(())
    }

    pub fn workload(&self, site: Site, topics: Option<Vec<String>>) -> Workload {
        Workload {
            site,
            pause_ms: self.plan.pause_ms,
            topics,
            // Kafka cannot be given a marker.
            has_transactions: site == OLD || self.plan.ending != Ending::WayBack,
        }
    }

    pub fn start_members(&mut self, site: Site) {
        for group in GROUPS {
            (self.members).insert(group, Member::start(&self.shared, group, site));
        }
    }

    pub fn start_mirrors(&mut self, operator: Operator) {
        self.mirrors.push(operator.supervise(false));
        if self.plan.has_two_mirrors {
            // Two mirrors refuse each other's appends, so the second runs only during faults.
            self.mirrors.push(self.shared.spawn(async move |shared, _| {
                loop {
                    shared.until(|world| world.has_faults).await;
                    shared.count("fault: two mirrors");
                    let _second = operator.supervise(false);
                    shared.until(|world| !world.has_faults).await;
                }
            }));
        }
    }

    pub async fn stop_applications(&mut self) -> Option<()> {
        let members = std::mem::take(&mut self.members).into_values();
        self.shared
            .finish(self.producers.drain(..).chain(members))
            .await
    }

    /// Waits until no transaction is open in the topics that producers can write to.
    pub async fn until_stable(&self, site: Site) -> Option<()> {
        let is_stable = |world: &mut World| {
            partitions_of(world, site)
                .into_iter()
                .all(|((_, index), name)| {
                    let facts = world.facts(site, &name, index);
                    world.state(site, &name) != Some(MirrorState::None)
                        || facts.is_some_and(|it| it.stable_end == it.end)
                })
        };
        let waiting = async {
            while !self.shared.with(is_stable) {
                self.shared.sleep(Span::millis(50)).await;
            }
        };
        self.shared
            .require("a transaction stays open", waiting)
            .await
    }

    pub async fn check_logs(&self, site: Site, topics: &[String]) -> Option<()> {
        let (shared, mut client) = (&self.shared, Client::new(&self.shared, site));
        for ((id, partition), name) in shared.with(|world| partitions_of(world, site)) {
            if !topics.contains(&name) {
                continue;
            }
            let reading = client.read_log(&name, partition);
            let log = shared.require("a log cannot be read", reading).await??;
            shared.with(|world| {
                let first = world.ledger.first_read.get(&(site, id, partition));
                let is_backup = self.operator.options.keep && site == NEW;
                if is_backup && first.is_some_and(|it| *it < log.start) {
                    world.violate(
                        LOST,
                        format_args!("the backup of {name} has lost its start"),
                    );
                }
                world.check_log(site, (&name, partition), &log);
            });
        }
        Some(())
    }

    /// Waits until the consumers of these topics have reached their ends.
    pub async fn check_consumers(&self, site: Site, topics: &[String]) -> Option<()> {
        let have_finished = |world: &mut World| {
            let mut all = partitions_of(world, site).into_iter();
            all.all(|((id, index), name)| {
                let position = world.ledger.positions.get(&(site, id, index)).copied();
                let end = world.facts(site, &name, index).map(|it| it.stable_end.0);
                !topics.contains(&name) || position.zip(end).is_some_and(|(at, end)| at >= end)
            })
        };
        let waiting = async {
            while !self.shared.with(have_finished) {
                self.shared.sleep(Span::millis(50)).await;
            }
        };
        self.shared.require(STALLS, waiting).await
    }

    /// Loses the source for good, and continues on the target with what it has.
    async fn lose_source(&mut self) -> Option<()> {
        let shared = self.shared.clone();
        let _faults = self.faults_for(Span::millis(shared.below(3_000)));
        let copying = shared.until(|world| world.topic(NEW, ORDERS).is_some());
        shared.require("a topic is not copied", copying).await?;
        shared.with(|world| {
            world.destroy(OLD);
            world.ledger.forced = Some(NEW);
        });
        self.producers.clear();
        self.members.clear();
        if shared.one_in(2) {
            self.mirrors.clear();
        }
        let force = async || self.operator.force(&[]).await;
        let promoted = (self.operator.repeat("promote --force fails", force)).await?;
        let mut topics = Vec::from_iter(promoted.iter().map(|it| it.name.to_string()));
        // The copies of these may have diverged from what the ledger has.
        topics.retain(|it| ![TEMPORARY, UNCLEAN].contains(&it.as_str()));
        let orders = promoted.iter().find(|it| &*it.name == ORDERS)?;
        let mut client = Client::new(&shared, NEW);
        for partition in 0..orders.ends.len() {
            let end = client.read_log(ORDERS, partition as i32).await?.end;
            shared.with(|world| {
                for commits in world
                    .ledger
                    .groups
                    .values_mut()
                    .map(|it| &mut it[partition])
                {
                    (commits.acknowledged, commits.sent) = (-1, commits.sent.min(end));
                }
            });
        }
        self.start_members(NEW);
        self.producers = self.workload(NEW, Some(topics.clone())).start(&shared);
        self.finish_on(NEW, &topics).await?;
        shared.count(FORCED);
        Some(())
    }

    /// Injects faults for a while.
    pub fn faults_for(&self, span: Span) -> Task {
        self.shared.with(World::begin_faults);
        self.shared.spawn(async move |shared, _| {
            shared.sleep(span).await;
            shared.with(World::end_faults);
        })
    }

    /// Lets the applications work on the cluster that they have moved to, and checks it.
    pub async fn finish_on(&mut self, site: Site, topics: &[String]) -> Option<()> {
        self.shared.sleep(Span::millis(800)).await;
        self.shared.with(World::end_faults);
        self.stop_applications().await?;
        self.shared.heal().await?;
        self.until_stable(site).await?;
        self.check_logs(site, topics).await?;
        self.check_consumers(site, topics).await
    }
}

/// Runs commands at random while the topics are in use.
async fn operate(operator: &Operator, stop: &Stop) {
    let shared = &operator.shared;
    let hasty = operator.with(|options| options.timing.command = Span::millis(300));
    while !stop.is_set() {
        shared.sleep_up_to(700).await;
        let topic = shared.with(|world| world.topic_names(OLD));
        let topic = shared.pick(&topic);
        match shared.below(8) {
            0..=2 => drop(operator.attend().await),
            3 | 4 => drop(hasty.checked_verify(&[topic]).await),
            5 => drop(hasty.check().await),
            6 => drop(hasty.status(false).await),
            _ if operator.options.keep || shared.with(|it| it.topic(NEW, EARLY).is_none()) => {}
            // It succeeds only if faults have held up the producers. The final checks then require
            // all that was acknowledged until then, and a report of what came later.
            _ => {
                let result = hasty.promote(&names(&[EARLY])).await;
                if result.is_err_and(|it| it.message.contains("still written")) {
                    shared.count(REFUSED_EARLY);
                }
            }
        }
    }
}
