//! Runs in which nodes start and join without their configuration file, beside all other faults.
//!
//! The cluster keeps offsets and producers for longer than the default, and may have logins and
//! ACLs. A node without these keys would open or expire something as soon as it served a client.

use super::features::Feature;
use super::sim::Sim;

pub const SERVES_WITHOUT_KEYS: &str = "a node that lacks the cluster's keys serves clients";
/// The part of a refusal that the log has.
pub const REFUSAL: &str = "this configuration lacks what protects or keeps";

pub const RESTARTED: &str = "fault: start without the cluster's keys";
pub const JOINED: &str = "fault: join without the cluster's keys";
pub const EVENTS: &[&str] = &[RESTARTED, JOINED];

/// Lets nodes start without their keys, until `end`.
pub fn begin(sim: &mut Sim) {
    let random = sim.scenario.stream_of(Feature::OmittedKeys);
    sim.omitted_keys = random.map(|mut it| it.fork(sim.now().0));
}

/// Kills the nodes that still wait for their refusal, since later steps expect them to stay up.
pub fn end(sim: &mut Sim) {
    sim.omitted_keys = None;
    for node in sim.cluster.without_keys.clone() {
        sim.cluster.kill(node);
    }
}

/// Sometimes starts a broker that is down without its keys. Its disk may be empty or rolled back.
pub fn inject(sim: &mut Sim) {
    let Some(random) = &mut sim.omitted_keys else {
        return;
    };
    let node = random.below(sim.cluster.nodes as u64) as usize;
    if random.one_in(20) && node >= sim.scenario.controllers && !sim.cluster.is_up(node) {
        boot_without_keys(sim, node, RESTARTED);
    }
}

/// Starts a node that has just joined, in half of the cases without its keys.
pub fn boot_joined(sim: &mut Sim, node: usize) {
    match sim.omitted_keys.as_mut().is_some_and(|it| it.one_in(2)) {
        true => boot_without_keys(sim, node, JOINED),
        false => sim.boot(node),
    }
}

fn boot_without_keys(sim: &mut Sim, node: usize, event: &'static str) {
    sim.event(event, node);
    sim.cluster.omits_keys = true;
    sim.boot(node);
    sim.cluster.omits_keys = false;
}

pub fn check(sim: &mut Sim) {
    let mut nodes = sim.cluster.without_keys.clone().into_iter();
    if let Some(node) = nodes.find(|node| sim.cluster.serves(*node)) {
        sim.violate(SERVES_WITHOUT_KEYS, format!("node {node}"));
    }
}
