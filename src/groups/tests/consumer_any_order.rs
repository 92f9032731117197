//! Randomized test with members of both protocols, slow members, crashes, lost responses, growing
//! topics, write failures and failovers: no partition ever has two owners, and each gets one in the
//! members' own view.

use std::collections::{BTreeMap, BTreeSet};

use super::super::consumer::classic_codec::{Named, read_assignment, write_assignment};
use super::consumer::{heartbeat, topic};
use super::*;

const WALKS: u64 = 300;
const STEPS_PER_WALK: u64 = 250;
const MEMBERS_MAX: usize = 6;

/// A simulated client that follows the protocol.
#[derive(Clone, Debug, Default)]
struct Client {
    is_classic: bool,
    id: String,
    /// Member epoch or generation.
    epoch: i32,
    owned: BTreeSet<i32>,
    /// Whether it applies an assignment only after its next heartbeat, as Java's consumer may.
    is_slow: bool,
    /// Whether it repeats a failed heartbeat unchanged, as librdkafka does after a timeout. Other
    /// clients then send a full one.
    repeats_unchanged: bool,
    /// The last assignment that it has received.
    received: BTreeSet<i32>,
    /// The assignment that a slow client is applying, even if a newer one arrives meanwhile.
    applying: BTreeSet<i32>,
    /// The partitions of its last successful heartbeat. It omits them while they are unchanged.
    reported: Option<BTreeSet<i32>>,
    /// `group.remote.assignor`
    assignor: Option<&'static str>,
    /// The token of the request in flight.
    in_flight: Option<u64>,
    next: Next,
    /// The group's members, if this client is the leader of a classic group.
    led: Vec<MemberId>,
}

/// The next request of a classic client.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Next {
    #[default]
    Join,
    Sync,
    Heartbeat,
}

struct Walk {
    world: World,
    clients: BTreeMap<u32, Client>,
    names: u32,
    partitions: u32,
}

impl Client {
    fn request(&self, partitions: u32) -> GroupRequest {
        if !self.is_classic {
            let owned: Vec<i32> = self.owned.iter().copied().collect();
            let mut request = heartbeat(&self.id, self.epoch, &owned);
            request.assignor = self.assignor.map(Arc::from);
            request.rebalance_timeout_ms = LONG_REBALANCE_MS;
            if self.omits_report() {
                request.owned = None;
            }
            if self.repeats_unchanged && self.epoch > 0 {
                (request.topics, request.rebalance_timeout_ms) = (None, -1);
            }
            return GroupRequest::Beat(Box::new(request));
        }
        match self.next {
            Next::Join => join(&self.id, None, &["range"]),
            Next::Sync => {
                let count = self.led.len() as i32;
                let given = self.led.iter().zip(0..).map(|(id, index)| {
                    let assigned = (0..partitions as i32).filter(|number| number % count == index);
                    let named: Named = vec![("t".into(), assigned.collect())];
                    (id.clone(), write_assignment(1, &named))
                });
                sync(&self.id, self.epoch, given.collect())
            }
            Next::Heartbeat => GroupRequest::Heartbeat(member_ref(&self.id, None, self.epoch)),
        }
    }

    fn omits_report(&self) -> bool {
        self.epoch > 0 && self.reported.as_ref() == Some(&self.owned)
    }

    /// Drops all partitions and prepares to rejoin.
    fn restart(&mut self, keeps_id: bool) {
        self.owned.clear();
        self.received.clear();
        self.applying.clear();
        self.epoch = 0;
        self.next = Next::Join;
        if self.is_classic && !keeps_id {
            self.id.clear();
        }
    }

    fn on_response(&mut self, response: GroupResponse) {
        match response {
            GroupResponse::Beaten(Ok(result)) => {
                self.epoch = result.epoch;
                self.reported = Some(self.owned.clone());
                if let Some(assigned) = result.assigned {
                    self.received = assigned.into_values().flatten().collect();
                }
                if !self.is_slow {
                    self.owned = self.received.clone();
                } else if (&self.received & &self.applying).is_subset(&self.owned)
                    && !self.applying.is_subset(&self.owned)
                {
                    // The protocol cannot protect an assignment in progress of which the member
                    // keeps nothing new, so the client abandons it and reports again.
                    self.reported = None;
                }
            }
            GroupResponse::Beaten(Err(GroupError::NotAvailable)) => {}
            GroupResponse::Beaten(Err(_)) => self.restart(true),
            GroupResponse::Joined(joined) => match joined.error {
                None => {
                    self.id = joined.member.to_string();
                    self.epoch = joined.generation;
                    self.led = joined.members.into_iter().map(|it| it.member).collect();
                    self.next = Next::Sync;
                }
                Some(GroupError::MemberIdRequired) => self.id = joined.member.to_string(),
                Some(GroupError::RebalanceInProgress) => {}
                Some(_) => self.restart(false),
            },
            GroupResponse::Synced(synced) => match synced.error {
                None => {
                    let named = read_assignment(&synced.assignment).expect("an assignment");
                    self.owned = named.into_iter().flat_map(|(_, numbers)| numbers).collect();
                    self.next = Next::Heartbeat;
                }
                Some(GroupError::RebalanceInProgress) => self.restart(true),
                Some(_) => self.restart(false),
            },
            // With the eager protocol, members revoke everything before they rejoin.
            GroupResponse::Heartbeat(Err(GroupError::RebalanceInProgress)) => self.restart(true),
            GroupResponse::Heartbeat(Err(_)) => self.restart(false),
            _ => {}
        }
    }
}

impl Walk {
    fn new() -> Self {
        let mut world = World::with(|config| config.initial_rebalance_delay_ms = 0);
        topic(&mut world, 3);
        Self {
            world,
            clients: BTreeMap::new(),
            names: 0,
            partitions: 3,
        }
    }

    fn step(&mut self, random: &mut Random) {
        match random.below(40) {
            0..3 if self.clients.len() < MEMBERS_MAX => self.add_client(random),
            3 => self.remove_client(random, true),
            4 => self.remove_client(random, false),
            5 if self.partitions < 9 => {
                self.partitions += 1;
                topic(&mut self.world, self.partitions);
            }
            6 => self.world.complete_writes(Err(GroupError::NotAvailable)),
            7 => {
                if let Some(name) = self.any(random) {
                    self.drop_response(name);
                }
            }
            8 if random.below(4) == 0 => self.move_coordinator(),
            9 => self.advance(),
            10..20 => self.world.flush(),
            21..25 => {
                if let Some(name) = self.any(random) {
                    self.act(name);
                    self.drop_response(name);
                }
            }
            20 => {
                if let Some(client) = self.any(random).and_then(|it| self.clients.get_mut(&it)) {
                    client.assignor = Some(["uniform", "range"][random.below(2) as usize]);
                }
            }
            _ => {
                if let Some(name) = self.any(random) {
                    self.act(name);
                }
            }
        }
        self.deliver();
    }

    fn any(&self, random: &mut Random) -> Option<u32> {
        let index = random.below(self.clients.len().max(1) as u64) as usize;
        self.clients.keys().nth(index).copied()
    }

    fn add_client(&mut self, random: &mut Random) {
        self.names += 1;
        let is_classic = random.below(3) == 0;
        let id = if is_classic {
            String::new()
        } else {
            format!("new-{}", self.names)
        };
        let client = Client {
            is_classic,
            is_slow: !is_classic && random.below(2) == 0,
            repeats_unchanged: random.below(2) == 0,
            id,
            ..Client::default()
        };
        self.clients.insert(self.names, client);
    }

    /// Removes a random client, which leaves the group, is removed by an admin client, or crashes.
    fn remove_client(&mut self, random: &mut Random, leaves: bool) {
        let removed = self.any(random).and_then(|name| self.clients.remove(&name));
        let Some(removed) = removed.filter(|removed| leaves && !removed.id.is_empty()) else {
            return;
        };
        let mut leave_for_good = heartbeat(&removed.id, 0, &[]);
        leave_for_good.epoch = -1;
        self.world
            .send(if removed.is_classic || random.below(2) == 0 {
                leave(&removed.id, None)
            } else {
                GroupRequest::Beat(Box::new(leave_for_good))
            });
    }

    fn act(&mut self, name: u32) {
        if let Some(client) = self
            .clients
            .get_mut(&name)
            .filter(|it| it.in_flight.is_none())
        {
            if client.is_classic && client.next == Next::Join {
                client.owned.clear();
            }
            // The protocol cannot protect an assignment in progress across a lost response.
            if client.is_slow && client.epoch > 0 && client.reported.is_none() {
                client.is_slow = false;
                client.applying.clear();
            }
            if client.is_slow {
                client.owned = std::mem::replace(&mut client.applying, client.received.clone());
            }
            client.in_flight = Some(self.world.send(client.request(self.partitions)));
            if !(client.repeats_unchanged && client.omits_report()) {
                client.reported = None;
            }
        }
    }

    /// Drops the response to a KIP-848 member, which then retries. Clients drop a late one too.
    fn drop_response(&mut self, name: u32) {
        let client = self.clients.get_mut(&name);
        if let Some(client) = client.filter(|client| !client.is_classic) {
            client.in_flight = None;
        }
    }

    /// Fails over, losing the pending writes and the responses that wait for them.
    fn move_coordinator(&mut self) {
        self.world.fail_over();
        for client in self.clients.values_mut() {
            client.in_flight = None;
        }
    }

    /// Has every client send a request, then advances the clock.
    fn advance(&mut self) {
        self.round();
        self.world.advance_ms(2_500);
        self.deliver();
    }

    fn round(&mut self) {
        let names: Vec<u32> = self.clients.keys().copied().collect();
        for name in names {
            self.act(name);
            self.world.flush();
            self.deliver();
        }
    }

    /// Delivers the responses and asserts that no partition has two owners.
    fn deliver(&mut self) {
        let mut responses: BTreeMap<u64, GroupResponse> = std::mem::take(&mut self.world.responses)
            .into_iter()
            .map(|(caller, response)| (caller.token, response))
            .collect();
        for client in self.clients.values_mut() {
            let response = client
                .in_flight
                .and_then(|in_flight| responses.remove(&in_flight));
            if let Some(response) = response {
                client.in_flight = None;
                client.on_response(response);
            }
        }
        let mut owners = BTreeMap::new();
        for (name, client) in &self.clients {
            let applying = client.applying.iter().filter(|_| client.reported.is_some());
            for number in BTreeSet::from_iter(client.owned.iter().chain(applying)) {
                let other = owners.insert(*number, name);
                assert_eq!(other, None, "{number} has two owners: {:#?}", self.clients);
            }
        }
    }

    fn owned(&self) -> Vec<i32> {
        let all = self.clients.values().flat_map(|client| &client.owned);
        let mut all: Vec<i32> = all.copied().collect();
        all.sort_unstable();
        all
    }

    /// Runs without faults for a while, then asserts that the rebalance has ended, and that each
    /// partition has one reader.
    fn settle(&mut self) {
        for _ in 0..60 {
            self.advance();
        }
        self.round();
        if self.clients.is_empty() {
            return;
        }
        let all: Vec<i32> = (0..self.partitions as i32).collect();
        assert_eq!(
            self.owned(),
            all,
            "not all have owners: {:#?}",
            self.clients
        );
        let mut groups = self.world.groups.groups.values();
        if let Some(group) = groups.find_map(|it| it.consumer.as_ref()) {
            assert_eq!(group.state(), "Stable", "{group:#?} {:#?}", self.clients);
        }
    }
}

#[test]
fn no_partition_has_two_owners_and_all_are_eventually_assigned() {
    let mut random = Random::for_fuzz("consumer groups in any order");
    let mut kinds = BTreeSet::new();
    for walk in 0..WALKS {
        let mut random = random.fork(walk);
        let mut walk = Walk::new();
        for _ in 0..STEPS_PER_WALK {
            walk.step(&mut random);
            let groups = walk.world.groups.groups.values();
            kinds.extend(groups.map(|group| group.consumer.is_some()));
        }
        walk.settle();
    }
    assert_eq!(kinds.len(), 2, "only one kind of group was seen");
}
