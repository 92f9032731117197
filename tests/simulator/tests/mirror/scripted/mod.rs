//! Scripted scenarios of the mirror, one per test, and their shared helpers.
//!
//! `copy` covers `run`, `status` and `verify`, `cleanup` compaction and retention, `gaps` replicas
//! that have compacted differently, `settings` configs, ACLs and quotas, `groups` `move-group`,
//! `group_changes` resets and deletions of groups, `promotion` both kinds of `promote`, `way_back`
//! `reverse` and `run --back`, and `limits` rates, sizes and timeouts. `obstacles` has what all
//! commands refuse, `retention` what a promotion deletes, `selections` which topics a move is
//! about, `expired_offsets` the offsets that a group loses, `readers` who may read a copy, and
//! `sources` other brokers.

mod cleanup;
mod copy;
mod expired_offsets;
mod gaps;
mod group_changes;
mod groups;
mod limits;
mod obstacles;
mod promotion;
mod readers;
mod retention;
mod selections;
mod settings;
mod sources;
mod way_back;

use std::fmt::Debug;

use super::admin::Admin;
use super::client::{Client, Log};
use super::ledger::{KEYS, ORDERS};
use super::operator::{Operator, names};
use super::plan::scenarios;
use super::producers::{Destination, Producer};
use super::world::{FORWARD, NEW, OLD, Shared, Site, Stop, TIMEOUT, World, simulate};
use simulator::broker::groups::commit_of;
use simulator::cluster::chance::env_number;
use simulator::cluster::random::outline::Outline;
use thalweg_base::Span;
use thalweg_base::failure::Failure;
use thalweg_mirror::{Promoted, TopicStatus};
use thalweg_wire::messages::OffsetCommitResponse;

const OTHER: &str = "other";

/// Two healthy clusters, of which the old one has the topic `ORDERS` with two partitions.
#[derive(Clone)]
struct Script {
    shared: Shared,
    operator: Operator,
}

fn single_nodes() -> [Outline; 2] {
    [Outline::of(&[1]), Outline::of(&[1])]
}

/// Runs a test with two single nodes.
#[track_caller]
fn script(test: impl AsyncFnOnce(&Script)) {
    script_on(single_nodes(), |_| {}, test);
}

/// Runs a test with these clusters, which `prepare` may change before they start.
#[track_caller]
fn script_on(
    outlines: [Outline; 2],
    prepare: impl FnOnce(&mut World),
    test: impl AsyncFnOnce(&Script),
) {
    let seed = env_number("THALWEG_SIM_SEED").unwrap_or(1);
    let outcome = simulate(seed, scenarios(seed, outlines), async |shared| {
        let script = Script {
            shared: shared.clone(),
            operator: Operator::new(shared, FORWARD),
        };
        shared.with(prepare);
        shared.form().await?;
        script.admin(OLD).create(ORDERS, 2, &[]).await;
        let ended = shared.within(Span(10 * TIMEOUT.0), test(&script)).await;
        ended.or_else(|| panic!("the test does not end"))
    });
    let (events, violations) = (outcome.events.join("\n"), outcome.violations);
    assert!(violations.is_empty(), "{events}\n{violations:?}");
}

/// Asserts that a command has failed with this exit code, and a message that contains `text`.
#[track_caller]
fn check_fails<T: Debug>(result: Result<T, Failure>, code: u8, text: &str) {
    let failure = result.expect_err(text);
    assert!(failure.message.contains(text), "{failure:?}");
    assert_eq!(failure.code, code, "{failure:?}");
}

/// Asserts that one of `lines` contains `text`.
#[track_caller]
fn check_has(lines: &[String], text: &str) {
    assert!(
        lines.iter().any(|it| it.contains(text)),
        "{text}: {lines:?}"
    );
}

impl Script {
    fn admin(&self, site: Site) -> Admin {
        Admin::new(&self.shared, site)
    }

    fn client(&self, site: Site) -> Client {
        Client::new(&self.shared, site)
    }

    fn destination(&self, site: Site, topic: &str) -> Destination {
        let found = self.shared.with(|it| Destination::of(it, site, topic, 0));
        found.expect("the topic exists")
    }

    /// Writes batches of one record to partition 0, with a new idempotent producer.
    async fn write(&self, site: Site, topic: &str, count: u16) {
        let contents = Vec::from_iter((0..count).map(|key| (key, Some(0))));
        self.write_keys(site, topic, &contents).await;
    }

    /// Writes a batch for each key and padding.
    async fn write_keys(&self, site: Site, topic: &str, contents: &[(u16, Option<usize>)]) {
        let (mut producer, to) = (
            Producer::new(&self.shared, site),
            self.destination(site, topic),
        );
        producer.init().await;
        for content in contents {
            assert_eq!(producer.send(&to, &[*content]).await, Ok(()));
        }
    }

    /// Writes one record in a transaction, which stays open.
    async fn begin_transaction(&self, site: Site, topic: &str) -> Producer {
        let mut producer = Producer::new(&self.shared, site);
        producer.init_transactions("tx", false, 600_000).await;
        self.write_in_transaction(&mut producer, site, (topic, 0))
            .await;
        producer
    }

    async fn write_in_transaction(&self, producer: &mut Producer, site: Site, at: (&str, u16)) {
        let to = self.destination(site, at.0);
        producer.begin();
        producer.add(&to).await.expect("it is added");
        assert_eq!(producer.send(&to, &[(at.1, Some(0))]).await, Ok(()));
    }

    /// Commits an offset of partition 0, without being a member.
    async fn commit(&self, site: Site, group: &str, (topic, offset): (&str, i64)) {
        let (mut client, request) = (self.client(site), commit_of(group, topic, &[(0, offset)]));
        let code = |it: &OffsetCommitResponse| it.topics[0].partitions[0].error_code;
        let response = client
            .call_coordinator((0, group), (&request, 7), code)
            .await;
        assert_eq!(response.as_ref().map(code), Some(0));
    }

    /// Runs the mirror with `--until-caught-up`.
    async fn try_copy(&self, operator: &Operator) -> Result<(), Failure> {
        let operator = operator.with(|options| options.until_caught_up = true);
        operator.run(false, Stop::default()).await
    }

    async fn copy(&self) {
        assert_eq!(self.try_copy(&self.operator).await, Ok(()));
    }

    /// Copies three records of `ORDERS`.
    async fn copy_orders(&self) {
        self.write(OLD, ORDERS, 3).await;
        self.copy().await;
    }

    async fn promote(&self, topic: &str) -> Result<Vec<Promoted>, Failure> {
        self.operator.promote(&names(&[topic])).await
    }

    /// Copies three records of `ORDERS`, and promotes it.
    async fn promote_orders(&self) {
        self.copy_orders().await;
        self.promote(ORDERS).await.expect("it is complete");
    }

    async fn log(&self, site: Site, topic: &str) -> Log {
        let log = self.client(site).read_log(topic, 0).await;
        log.expect("the topic exists")
    }

    async fn status_of(&self, topic: &str, has_source: bool) -> TopicStatus {
        let status = self.operator.status(has_source).await.expect("it is read");
        let found = status.topics.into_iter().find(|it| &*it.name == topic);
        found.expect("it is listed")
    }

    fn messages(&self) -> Vec<String> {
        self.shared.with(|world| world.transit.messages.clone())
    }

    /// Waits until any process has printed a message that contains `text`.
    async fn until_reported(&self, text: &str) {
        let is_reported = |it: &mut World| it.transit.messages.iter().any(|it| it.contains(text));
        let reported = self.shared.within(TIMEOUT, self.shared.until(is_reported));
        assert!(reported.await.is_some(), "never reported: {text}");
    }

    #[track_caller]
    fn until(&self, mut condition: impl AsyncFnMut() -> bool) -> impl Future<Output = ()> {
        let caller = std::panic::Location::caller();
        async move {
            let end = self.shared.now() + TIMEOUT;
            while !condition().await {
                assert!(self.shared.now() < end, "never: {caller}");
                self.shared.sleep(Span::millis(100)).await;
            }
        }
    }

    /// Creates `KEYS` on the old cluster. It is compacted at once, and keeps no tombstones.
    async fn create_compacted(&self) {
        let configs = [
            ("cleanup.policy", "compact"),
            ("max.compaction.lag.ms", "100"),
            ("delete.retention.ms", "0"),
        ];
        self.admin(OLD).create(KEYS, 1, &configs).await;
    }

    /// Writes another key of `KEYS` until the source has no record at `offset` any more.
    async fn compact_away(&self, offset: i64) {
        let is_removed = async || {
            self.write_keys(OLD, KEYS, &[(99, Some(0))]).await;
            let batches = self.log(OLD, KEYS).await.batches;
            batches
                .iter()
                .all(|it| it.0.base_offset != offset || it.0.count == 0)
        };
        self.until(is_removed).await;
    }

    /// Copies a key of `KEYS`, whose tombstone the source then removes while no mirror runs.
    async fn miss_tombstone(&self) {
        self.create_compacted().await;
        self.write(OLD, KEYS, 2).await;
        self.copy().await;
        self.write_keys(OLD, KEYS, &[(0, None)]).await;
        self.compact_away(2).await;
    }

    /// Deletes `ORDERS` on the old cluster, and creates it again with three records.
    async fn create_orders_again(&self) {
        self.admin(OLD).delete(ORDERS).await;
        self.admin(OLD).create(ORDERS, 2, &[]).await;
        self.write(OLD, ORDERS, 3).await;
    }

    fn has_copy(&self, topic: &str) -> bool {
        self.shared.with(|world| world.topic(NEW, topic).is_some())
    }
}
