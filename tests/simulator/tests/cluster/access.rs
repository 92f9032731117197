//! Random histories of users with changing ACLs, through kills, power cuts and wiped disks.
//!
//! A node may lag behind the ACL changes since the cluster was last healthy, but never behind
//! earlier ones. Every request must be allowed or denied as some ACLs within that range decide.

use std::collections::BTreeMap;

use kafka_protocol::protocol::Request;

use super::random::pick;
use super::{ClientSocket, Cluster, NODES, Reply};
use simulator::broker::security::{
    PASSWORD, TOPIC_DENIED, authenticate, create_acl, delete_acl, handshake,
};
use simulator::broker::{batch_of, create_topic_request, fetch_of, produce_of, values_in};
pub use simulator::cluster::access::*;
use thalweg_access::acl::Acl;
use thalweg_access::acl::Operation::{self, Read, Write};
use thalweg_access::sasl::Mechanism;
use thalweg_base::Span;
use thalweg_base::random::Random;

const USERS: [&str; 2] = ["ann", "bob"];
const TOPICS: [&str; 2] = ["a", "b"];
const STEPS: usize = 150;

struct History {
    cluster: Cluster,
    random: Random,
    seed: u64,
    sessions: BTreeMap<(usize, &'static str), ClientSocket>,
    /// Each fetch session and its next epoch, by node, user and topic.
    fetches: BTreeMap<(usize, &'static str, &'static str), (i32, i32)>,
    acls: AclStates,
    /// The state that each ACL was last requested to have.
    wanted: BTreeMap<Acl, bool>,
    /// The values whose Produce was denied, which must never be read.
    denied_values: Vec<Vec<u8>>,
    /// How many requests were allowed and denied while the ACLs left no doubt.
    decided: [usize; 2],
}

impl History {
    fn wait<R: Request>(&mut self, end: ClientSocket, request: &R, v: i16) -> Option<R::Response> {
        let sent = self.cluster.send_on(end, request, v);
        for _ in 0..1_000 {
            match self.cluster.reply::<R>(sent) {
                Reply::Pending => self.cluster.advance(Span::millis(2)),
                Reply::Received(response) => return Some(response),
                Reply::Lost => break,
            }
        }
        self.cluster.disconnect(end);
        None
    }

    /// Sends a request on the user's connection to a node, after a login if that is needed.
    fn call<R: Request>(
        &mut self,
        (node, user): (usize, &'static str),
        request: &R,
        version: i16,
    ) -> Option<R::Response> {
        let end = match self.sessions.remove(&(node, user)) {
            Some(end) => end,
            None => {
                let end = (node, self.cluster.net.world(node).connect()?);
                self.wait(end, &handshake(Mechanism::Plain), 1)?;
                let response = self.wait(end, &authenticate(format!("\0{user}\0{PASSWORD}")), 2)?;
                assert_eq!(response.error_code, 0, "seed {}: {user}", self.seed);
                end
            }
        };
        let response = self.wait(end, request, version)?;
        self.sessions.insert((node, user), end);
        Some(response)
    }

    fn pick<T: Copy>(&mut self, all: &[T]) -> T {
        pick(&mut self.random, all)
    }

    /// Creates or deletes an ACL, and returns whether that was acknowledged.
    fn request_state(&mut self, acl: &Acl, exists: bool) -> bool {
        let admin = (self.pick(&[0, 1, 2]), "admin");
        let code = if exists {
            let response = self.call(admin, &create_acl(acl), 3);
            response.map(|it| it.results[0].error_code)
        } else {
            let response = self.call(admin, &delete_acl(acl), 3);
            response.map(|it| it.filter_results[0].error_code)
        };
        code == Some(0)
    }

    fn change_acl(&mut self) {
        let (acl, exists) = draw_acl_change(&mut self.random, &TOPICS);
        self.acls.unsettle(&acl);
        self.request_state(&acl, exists);
        self.wanted.insert(acl, exists);
    }

    /// Waits for a healthy cluster, and repeats the changes whose outcome is unknown. From then on,
    /// every node must decide by exactly the wanted ACLs, whatever fails next.
    fn settle(&mut self) {
        self.cluster.net.heal();
        for node in 0..NODES {
            if !self.cluster.is_up(node) {
                self.cluster.boot(node);
            }
        }
        self.cluster.until("healthy", Cluster::is_healthy);
        // A request that timed out at the client may still be committed.
        self.cluster.advance(Span::seconds(1));
        for (acl, exists) in std::mem::take(&mut self.wanted) {
            assert!((0..20).any(|_| self.request_state(&acl, exists)));
            self.acls.settle(acl, exists);
        }
        self.cluster.until("healthy", Cluster::is_healthy);
        self.cluster.advance(Span::millis(20));
    }

    fn fail(&mut self) {
        if (0..NODES).any(|node| !self.cluster.is_up(node)) {
            return;
        }
        let node = self.pick(&[0, 1, 2]);
        match self.random.below(4) {
            0 => self.cluster.isolate(node),
            1 => self.cluster.cut_power(node),
            2 => self.cluster.kill(node),
            _ => {
                self.settle();
                self.cluster.kill(node);
                self.cluster.wipe(node);
            }
        }
    }

    /// Checks the code of a response against what the ACLs can have been.
    fn check(&mut self, user: &str, operation: Operation, topic: &str, code: i16) {
        let decisions = self.acls.decisions(user, operation, topic);
        let seed = self.seed;
        assert!(
            decisions.include(code),
            "seed {seed}: {user} {operation} {topic}: {code}"
        );
        self.decided[usize::from(code == TOPIC_DENIED)] += usize::from(decisions.is_certain());
    }

    /// Draws a user, a topic and a node, which is mostly the leader.
    fn draw_client(&mut self) -> (usize, &'static str, &'static str) {
        let (node, topic) = (self.pick(&[0, 1, 2]), self.pick(&TOPICS));
        let leader = self.cluster.leader(node, topic, 0);
        let leader = leader.filter(|_| !self.random.one_in(4));
        (leader.unwrap_or(node), self.pick(&USERS), topic)
    }

    fn produce(&mut self, step: usize) {
        let (node, user, topic) = self.draw_client();
        let value = step.to_string().into_bytes();
        let request = produce_of(topic, 0, -1, batch_of(&value)).with_timeout_ms(1_000);
        if let Some(response) = self.call((node, user), &request, 9) {
            let code = response.responses[0].partition_responses[0].error_code;
            self.check(user, Write, topic, code);
            (self.denied_values).extend((code == TOPIC_DENIED).then_some(value));
        }
    }

    /// Fetches from offset 0 in a session, which returns all records again every time.
    fn fetch(&mut self) {
        let client @ (node, user, topic) = self.draw_client();
        let (session, epoch) = self.fetches.remove(&client).unwrap_or((0, 0));
        let parts = [(topic, 0, 0)];
        let request = fetch_of(if epoch == 0 { &parts } else { &[] }, 0, 1);
        let request = request.with_session_id(session).with_session_epoch(epoch);
        let Some(response) = self.call((node, user), &request, 11) else {
            return;
        };
        if response.error_code == 0 && response.session_id != 0 {
            (self.fetches).insert(client, (response.session_id, epoch + 1));
        }
        for part in response.responses.iter().flat_map(|it| &it.partitions) {
            self.check(user, Read, topic, part.error_code);
            let values = values_in(part.records.as_ref());
            assert!(part.error_code == 0 || values.is_empty());
            let is_stored = values.iter().any(|it| self.denied_values.contains(it));
            assert!(!is_stored, "seed {}: a denied record is stored", self.seed);
        }
    }
}

/// Plays one history, and returns `History::decided`.
fn play(seed: u64) -> [usize; 2] {
    let mut cluster = Cluster::down(seed, 1 + (seed % 3) as u16);
    cluster.authenticates = true;
    cluster.encrypting = (0..NODES).collect();
    let mut history = History {
        cluster,
        random: Random::with_seed(seed),
        seed,
        sessions: BTreeMap::new(),
        fetches: BTreeMap::new(),
        acls: AclStates::default(),
        wanted: BTreeMap::new(),
        denied_values: Vec::new(),
        decided: [0; 2],
    };
    history.settle();
    for topic in TOPICS {
        let response = history.call((0, "admin"), &create_topic_request(topic, 1, &[]), 7);
        assert_eq!(response.expect("a reply").topics[0].error_code, 0);
    }
    for step in 0..STEPS {
        match history.random.below(20) {
            0 => history.fail(),
            1 | 2 => history.settle(),
            3..=6 => history.change_acl(),
            7..=13 => history.produce(step),
            _ => history.fetch(),
        }
    }
    history.decided
}

#[test]
fn nobody_reads_or_writes_what_the_acls_do_not_allow() {
    let number = |name| std::env::var(name).ok().and_then(|it| it.parse().ok());
    let seeds = match number("THALWEG_SIM_SEED") {
        Some(seed) => seed..seed + 1,
        None => 0..number("THALWEG_ACCESS_SEEDS").unwrap_or(12),
    };

    let decided: Vec<[usize; 2]> = seeds.map(play).collect();

    let total = |kind: usize| decided.iter().map(|it| it[kind]).sum::<usize>();
    assert!(total(0) > 0 && total(1) > 0, "{decided:?}");
}

#[test]
fn the_histories_find_a_permission_that_outlives_its_acl() {
    let _bug = thalweg_base::plant::plant("a revoked permission stays cached");

    let failure = (0..12).find_map(|seed| std::panic::catch_unwind(|| play(seed)).err());

    let message = failure.expect("a seed fails").downcast::<String>();
    assert!(message.expect("a message").contains(" Write "));
}
