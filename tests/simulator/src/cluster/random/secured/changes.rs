//! A super user who changes ACLs and quotas, one at a time, and tracks what each node must know.

use std::collections::{BTreeSet, VecDeque};

use super::super::super::access::{AclStates, draw_acl_change};
use super::super::super::clients::{ClientChannel, RequestState};
use super::super::super::logins::{APPLICATION, SUPER_USER};
use super::super::scenario::GUARDED_TOPIC;
use super::super::sim::Sim;
use super::grants;
use crate::broker::security::{create_acl, delete_acl, quota_of};
use thalweg_access::acl::{Acl, PatternType, ResourceType};
use thalweg_base::random::Random;
use thalweg_base::{Span, Ticks};
use thalweg_wire::messages::{AlterClientQuotasRequest, CreateAclsRequest};

pub const CHANGED: &str = "security: ACL changed";
pub const REPLACED: &str = "security: ACL of the workload replaced";

#[derive(Clone, Debug)]
enum Change {
    /// Gives an ACL this state: it exists or not.
    Acl(Acl, bool),
    RemoveQuota,
}

pub struct Changes {
    client: ClientChannel,
    /// The first is in progress, and is repeated until it is acknowledged.
    queue: VecDeque<Change>,
    /// The workload's literal ACLs that have not been replaced yet.
    replaceable: Vec<Acl>,
    /// The ACLs with a failed request. That may take effect at any time, and would undo a later
    /// change, so they get none.
    frozen: BTreeSet<Acl>,
    has_quota: bool,
    /// The deadline by which a running node must show the first change, if that is acknowledged.
    confirm_by: Option<Ticks>,
    /// For each node, the ACLs by which it may decide.
    pub states: Vec<AclStates>,
    /// The acknowledged changes that a node may not have yet: the node, a metadata version that
    /// includes the change, and the change.
    unapplied: Vec<(usize, u64, Acl, bool)>,
    /// A metadata version that includes all acknowledged changes.
    version: u64,
}

impl Changes {
    /// Creates the workload's ACLs and its quota.
    pub fn new(sim: &mut Sim, bytes_per_second: Option<u32>, random: Random) -> Self {
        let mut acls = grants::all();
        let creations = acls.iter().flat_map(|it| create_acl(it).creations);
        let request = CreateAclsRequest::default().with_creations(creations.collect());
        let response = sim.cluster.call(0, &request, 3);
        assert!(response.results.iter().all(|it| it.error_code == 0));
        if bytes_per_second.is_some() {
            let response = sim.cluster.call(0, &byte_rates(bytes_per_second), 1);
            assert_eq!(response.entries[0].error_code, 0);
        }
        sim.follow_metadata();
        acls.retain(|it| it.pattern == PatternType::Literal);
        acls.retain(|it| it.resource != ResourceType::Cluster);
        Self {
            client: ClientChannel::new(random).with_user(SUPER_USER),
            queue: VecDeque::new(),
            replaceable: acls,
            frozen: BTreeSet::new(),
            has_quota: bytes_per_second.is_some(),
            confirm_by: None,
            states: vec![AclStates::default(); sim.cluster.machines()],
            unapplied: Vec::new(),
            version: sim.metadata.version(),
        }
    }

    pub fn is_idle(&self) -> bool {
        self.queue.is_empty()
    }

    /// Returns true if every shard of every node has all acknowledged changes.
    pub fn are_applied(&self, sim: &mut Sim) -> bool {
        (0..sim.cluster.nodes).all(|node| has_version(sim, node, self.version))
    }

    /// Starts to remove the quota, which would hold up the checks that have deadlines.
    pub fn remove_quota(&mut self) {
        self.queue
            .extend(self.has_quota.then_some(Change::RemoveQuota));
    }

    /// Returns true until the removal of the quota is acknowledged.
    pub fn has_quota(&self) -> bool {
        self.has_quota
    }

    pub fn step(&mut self, sim: &mut Sim, may_start: bool) {
        // A node must never go back behind a change, also after it has lost its disks.
        let is_applied = |it: &mut (usize, u64, Acl, bool)| has_version(sim, it.0, it.1);
        for (node, _, acl, exists) in self.unapplied.extract_if(.., is_applied) {
            self.states[node].settle(acl, exists);
        }
        if self.is_idle() && may_start && self.client.random.one_in(30) {
            self.draw();
        }
        let Some(change) = self.queue.front().cloned() else {
            return;
        };
        if self.confirm_by.is_some() {
            return self.confirm(sim, change);
        }
        if let Change::Acl(acl, _) = &change {
            self.unapplied.retain(|it| it.2 != *acl);
            self.states.iter_mut().for_each(|it| it.unsettle(acl));
        }
        let Some(code) = self.send(sim, &change) else {
            return;
        };
        self.client.disconnect(&mut sim.cluster);
        if code == 0 {
            // The only node that had applied the change may have exited right after its response.
            let is_one_down = (0..sim.cluster.nodes).any(|it| sim.cluster.metadata(it).is_none());
            self.confirm_by = Some(sim.now() + Span::seconds(if is_one_down { 30 } else { 0 }));
            return self.confirm(sim, change);
        }
        // NOT_CONTROLLER is retriable for an admin client.
        if ![-1, 41].contains(&code) {
            sim.expect_retriable("a change", code, &format!("{change:?}"));
        }
        if let Change::Acl(acl, _) = change {
            self.frozen.insert(acl);
        }
    }

    fn draw(&mut self) {
        let random = &mut self.client.random;
        if random.one_in(4) && !self.replaceable.is_empty() {
            // The prefix covers the name, so the user has the permission at all times.
            let index = random.below(self.replaceable.len() as u64) as usize;
            let (old, pattern) = (self.replaceable.swap_remove(index), PatternType::Prefixed);
            let new = Acl {
                pattern,
                ..old.clone()
            };
            return (self.queue).extend([Change::Acl(new, true), Change::Acl(old, false)]);
        }
        let (acl, exists) = draw_acl_change(random, &[GUARDED_TOPIC]);
        if !self.frozen.contains(&acl) {
            self.queue.push_back(Change::Acl(acl, exists));
        }
    }

    /// Returns the error code once the request has ended, -1 if there was no response.
    fn send(&mut self, sim: &mut Sim, change: &Change) -> Option<i16> {
        let (client, cluster) = (&mut self.client, &mut sim.cluster);
        let state = match change {
            Change::Acl(acl, true) => client
                .poll_request(cluster, || create_acl(acl), 3)
                .map(|it| it.results[0].error_code),
            Change::Acl(acl, false) => client
                .poll_request(cluster, || delete_acl(acl), 3)
                .map(|it| it.filter_results[0].error_code),
            Change::RemoveQuota => client
                .poll_request(cluster, || byte_rates(None), 1)
                .map(|it| it.entries[0].error_code),
        };
        match state {
            RequestState::Pending => None,
            RequestState::Failed => Some(-1),
            RequestState::Received(code) => Some(code),
        }
    }

    /// Completes an acknowledged change once the metadata has it, or `confirm_by` has passed.
    fn confirm(&mut self, sim: &mut Sim, change: Change) {
        let is_visible = match &change {
            Change::Acl(acl, exists) => sim.metadata.access().acls.contains(acl) == *exists,
            Change::RemoveQuota => true,
        };
        let is_due = |deadline: &mut Ticks| is_visible || sim.now() >= *deadline;
        if self.confirm_by.take_if(is_due).is_some() {
            self.on_acknowledged(sim, change);
        }
    }

    fn on_acknowledged(&mut self, sim: &mut Sim, change: Change) {
        self.queue.pop_front();
        self.version = sim.metadata.version();
        let Change::Acl(acl, exists) = change else {
            sim.event("security: quota removed", "");
            return self.has_quota = false;
        };
        let detail = format!("{acl}: exists: {exists}");
        if sim.metadata.access().acls.contains(&acl) != exists {
            sim.violate("an acknowledged ACL change is not applied", detail.clone());
        }
        if &*acl.name == GUARDED_TOPIC {
            sim.event(CHANGED, detail);
            let of_node = |node| (node, self.version, acl.clone(), exists);
            self.unapplied.extend((0..self.states.len()).map(of_node));
        } else if !exists {
            sim.event(REPLACED, acl);
        }
    }
}

/// Builds the request that sets or removes both byte rates of the application.
fn byte_rates(bytes_per_second: Option<u32>) -> AlterClientQuotasRequest {
    let keys = ["producer_byte_rate", "consumer_byte_rate"];
    quota_of(APPLICATION, &keys, bytes_per_second.map(f64::from))
}

/// Returns true if every shard of the node has this metadata version, or a later one.
fn has_version(sim: &mut Sim, node: usize, version: u64) -> bool {
    sim.cluster.shards(node).into_iter().all(|shard| {
        let machine = sim.cluster.net.world(node).machine(shard);
        let known = machine.and_then(|it| it.known_metadata());
        known.is_some_and(|it| it.version() >= version)
    })
}
