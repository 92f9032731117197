//! Runs with SASL, ACLs and quotas. All checks of other runs hold for them too.
//!
//! The clients log in as users who have only the ACLs of `grants`, and must never be denied.
//! `changes` replaces these ACLs during the faults, and changes those of an extra topic, which
//! `probes` reads and writes. `unauthorized` is a client without any ACL.

mod changes;
mod grants;
mod probes;
mod unauthorized;

use std::collections::BTreeMap;

use super::super::logins::{APPLICATION, LOGIN, Logins, REAUTHENTICATION};
use super::scenario::{GUARDED_TOPIC, pick};
use super::sim::Sim;
use crate::broker::create_topic_request;
use crate::broker::security::take_audited;
use changes::Changes;
use probes::Probe;
use thalweg_access::audit::AuditKind;
use thalweg_base::ShardId;
use thalweg_base::random::Random;
use unauthorized::Unauthorized;

pub use grants::OPERATOR;
pub use probes::WRONG_DECISION;

const THROTTLED: &str = "security: connection throttled";
const AUDITED_DENIAL: &str = "security: denial audited";

/// The events that a few secured runs must reach.
pub const EVENTS: &[&str] = &[
    LOGIN,
    REAUTHENTICATION,
    THROTTLED,
    AUDITED_DENIAL,
    changes::CHANGED,
    changes::REPLACED,
    probes::ALLOWED,
    probes::DENIED,
    unauthorized::REFUSED,
];

/// The parameters of a secured run.
#[derive(Clone, Copy, Debug)]
pub struct Secured {
    /// `connections.max.reauth.ms`
    session_ms: u64,
    /// The application's `producer_byte_rate` and `consumer_byte_rate` until the faults end.
    bytes_per_second: Option<u32>,
    /// The seed of the clients of this module.
    seed: u64,
}

impl Secured {
    pub fn draw(mut random: Random) -> Self {
        Self {
            session_ms: pick(&mut random, &[0, 1_500, 1_500, 4_000]),
            bytes_per_second: pick(&mut random, &[None, None, Some(500), Some(3_000)]),
            seed: random.next_u64(),
        }
    }

    pub fn logins(self) -> Logins {
        Logins::new(self.session_ms)
    }
}

/// The clients and checks that a secured run adds.
pub struct Security {
    pub changes: Changes,
    probes: Vec<Probe>,
    unauthorized: Unauthorized,
    /// The values whose Produce to `GUARDED_TOPIC` was denied.
    denied_values: Vec<Vec<u8>>,
    /// The last seen count of throttled connections, by node and shard.
    throttles: BTreeMap<(usize, ShardId), u64>,
}

impl Security {
    /// Creates the ACLs, the quota and the extra topic, if the run is secured. The cluster must be
    /// healthy.
    pub fn create(sim: &mut Sim) -> Option<Self> {
        let secured = sim.scenario.secured?;
        let mut random = Random::with_seed(secured.seed);
        // An earlier run on this thread may have left events.
        take_audited();
        let mut request = create_topic_request(GUARDED_TOPIC, 1, &[]).with_timeout_ms(30_000);
        request.topics[0].replication_factor = sim.cluster.nodes.min(3) as i16;
        assert_eq!(sim.cluster.call(0, &request, 7).topics[0].error_code, 0);
        let probes = [APPLICATION, APPLICATION, "bob", "bob"].into_iter();
        let probes = probes.enumerate();
        let probes = probes.map(|(index, user)| Probe::new(user, index % 2 == 0, random.fork(0)));
        Some(Self {
            probes: probes.collect(),
            changes: Changes::new(sim, secured.bytes_per_second, random.fork(1)),
            unauthorized: Unauthorized::new(random.fork(2)),
            denied_values: Vec::new(),
            throttles: BTreeMap::new(),
        })
    }

    pub fn step(&mut self, sim: &mut Sim, is_admin_active: bool, is_writing: bool) {
        self.changes.step(sim, is_admin_active);
        for probe in &mut self.probes {
            let denied = probe.step(sim, &self.changes.states, is_writing);
            self.denied_values.extend(denied);
        }
        self.unauthorized.step(sim);
        self.count(sim);
        check_audit_log(sim);
    }

    /// Returns a progress counter for each client.
    pub fn progress(&self) -> impl Iterator<Item = (String, usize)> {
        let probes = self.probes.iter().enumerate();
        let probes = probes.map(|(index, it)| (format!("probe {index}"), it.responses));
        probes.chain([("unauthorized client".to_owned(), self.unauthorized.refused)])
    }

    /// Checks that no denied record is stored. The cluster must be healthy, and its replicas equal.
    pub fn check(&self, sim: &mut Sim) {
        let place = sim.metadata.partition(GUARDED_TOPIC, 0);
        let (place, (node, _)) = place.zip(sim.leader_of(GUARDED_TOPIC)).expect("a leader");
        let stored = sim.cluster.values_on_disk(node, place.stream);
        if let Some(value) = self.denied_values.iter().find(|it| stored.contains(it)) {
            let detail = String::from_utf8_lossy(value).into_owned();
            sim.violate("a denied record is stored", detail);
        }
    }

    fn count(&mut self, sim: &mut Sim) {
        if let Some(logins) = &mut sim.cluster.logins {
            sim.tally.merge(&std::mem::take(&mut logins.tally));
        }
        for node in 0..sim.cluster.nodes {
            for shard in sim.cluster.shards(node) {
                let machine = sim.cluster.net.world(node).machine(shard);
                let count = machine.map_or(0, |it| it.parts().access.counts.throttles);
                let before = self.throttles.insert((node, shard), count).unwrap_or(0);
                sim.tally.add(THROTTLED, count.saturating_sub(before));
            }
        }
    }
}

/// Checks that the workload was denied nothing. Some of its clients ignore error codes.
fn check_audit_log(sim: &mut Sim) {
    let events = take_audited().into_iter();
    for event in events.filter(|it| it.event == AuditKind::Denied) {
        sim.tally.hit(AUDITED_DENIAL);
        let user = event.principal.as_deref().unwrap_or_default();
        let is_workload = [APPLICATION, OPERATOR].contains(&user.trim_start_matches("User:"));
        if is_workload && event.resource != Some(format!("Topic:{GUARDED_TOPIC}")) {
            sim.violate(
                "a client was denied what its ACLs allow",
                format!("{event:?}"),
            );
        }
    }
}
