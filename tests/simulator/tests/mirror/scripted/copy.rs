//! What `run` copies and when it stops, and what `status`, `verify` and `restart` make of that.

use super::super::ledger::UNCLEAN;
use super::super::world::{FAILBACK, Route};
use super::*;
use simulator::clients::copied::{append_of, outcome};
use simulator::cluster::random::faults::restart;
use simulator::cluster::random::features::Feature;
use thalweg_base::ShardId;
use thalweg_base::failure::{FAILED, TRY_AGAIN, USAGE};
use thalweg_mirror::{STATE_TOPIC, TopicState};
use thalweg_wire::batch::{BatchBuilder, NewRecord};
use thalweg_wire::mirror::MirrorAppend;

impl Script {
    /// Runs the mirror, which must stop `topic` with a message that contains `text`.
    pub(super) async fn check_stops(&self, operator: &Operator, topic: &str, text: &str) {
        let result = self.try_copy(operator).await;

        check_fails(result, FAILED, &format!("not copied: {topic}"));
        check_has(&self.messages(), text);
        let status = self.status_of(topic, true).await;
        assert_eq!((status.state, status.lag), (TopicState::Stopped, None));
    }

    async fn check_restart_copies_again(&self, topic: &str) {
        self.operator.restart(topic, true).await.expect("it may go");
        self.copy().await;

        assert_eq!(self.operator.difference(topic).await, None);
    }

    async fn differences(&self, topic: &str) -> Vec<String> {
        let found = self
            .operator
            .verify(&names(&[topic]))
            .await
            .expect("it is read");
        assert!(!found.is_equal(), "{found:?}");
        found.topics[0].1.differences.clone()
    }

    /// Lets `UNCLEAN` lose its offsets 2 to 4 after they were copied, and writes as many others.
    pub(super) async fn lose_copied_records(&self) {
        let mut admin = self.admin(OLD);
        (admin.create(UNCLEAN, 1, &[("min.insync.replicas", "1")])).await;
        self.write(OLD, UNCLEAN, 2).await;
        let meanwhile = async {
            self.write(OLD, UNCLEAN, 3).await;
            let operator = self.operator.selecting(&names(&[UNCLEAN]));
            assert_eq!(self.try_copy(&operator).await, Ok(()));
        };
        admin
            .lose_records(meanwhile)
            .await
            .expect("it has a leader");
        self.shared.heal().await;
        self.write(OLD, UNCLEAN, 3).await;
    }
}

#[test]
fn a_topic_that_was_created_again_is_stopped_while_the_others_go_on() {
    script(async |it| {
        it.admin(OLD).create(OTHER, 1, &[]).await;
        it.copy_orders().await;
        let copied = it.log(NEW, ORDERS).await.committed;

        it.create_orders_again().await;
        it.write(OLD, OTHER, 2).await;

        check_has(&it.differences(ORDERS).await, "deleted and created again");
        (it.check_stops(&it.operator, ORDERS, "deleted and created again")).await;
        assert_eq!(it.log(NEW, ORDERS).await.committed, copied);
        assert_eq!(it.log(NEW, OTHER).await.end, 2);
        it.check_restart_copies_again(ORDERS).await;
    });
}

#[test]
fn a_topic_that_was_created_again_is_stopped_without_topic_ids_too() {
    let prepare = |world: &mut World| world.transit.old_kafka = Some(OLD);
    script_on(single_nodes(), prepare, async |it| {
        it.copy_orders().await;

        it.create_orders_again().await;

        (it.check_stops(&it.operator, ORDERS, "truncated or created again")).await;
    });
}

#[test]
fn a_truncated_source_stops_the_topic_although_it_has_the_same_end_again() {
    let outlines = [Outline::of(&[1; 3]), Outline::of(&[1])];
    script_on(
        outlines,
        |_| {},
        async |it| {
            it.lose_copied_records().await;

            assert_eq!(it.status_of(UNCLEAN, true).await.lag, None);
            check_has(
                &it.differences(UNCLEAN).await,
                "the records at offset 2 differ",
            );
            check_fails(it.promote(UNCLEAN).await, FAILED, "was truncated");
            let text = "has lost its records from offset 2 on, which the target has up to offset 4";
            it.check_stops(&it.operator, UNCLEAN, text).await;
            it.check_restart_copies_again(UNCLEAN).await;
        },
    );
}

#[test]
fn a_missed_tombstone_stops_the_topic() {
    script(async |it| {
        it.miss_tombstone().await;

        let text = "only the target has the record at offset 0. The source has probably removed";
        it.check_stops(&it.operator, KEYS, text).await;
        check_has(
            &it.differences(KEYS).await,
            "only the target has the record",
        );
        it.check_restart_copies_again(KEYS).await;
    });
}

#[test]
fn a_later_commit_does_not_expose_records_whose_abort_marker_was_compacted_away() {
    script(async |it| {
        it.create_compacted().await;
        let mut producer = it.begin_transaction(OLD, KEYS).await;
        it.copy().await;
        producer.end(false).await.expect("it aborts");
        it.write_in_transaction(&mut producer, OLD, (KEYS, 5)).await;
        producer.end(true).await.expect("it commits");
        it.compact_away(1).await;

        it.copy().await;

        assert!(!it.log(NEW, KEYS).await.committed.contains_key(&0));
        assert_eq!(it.operator.difference(KEYS).await, None);
    });
}

#[test]
fn a_batch_that_the_target_cannot_store_stops_the_topic_and_names_its_offset() {
    let large_segments = Outline::of(&[1]).with(&[Feature::HugeBatch]);
    script_on(
        [large_segments, Outline::of(&[1])],
        |_| {},
        async |it| {
            let configs = [
                ("max.message.bytes", "9000000"),
                ("compression.type", "uncompressed"),
            ];
            it.admin(OLD).create(OTHER, 1, &configs).await;
            it.write_keys(OLD, OTHER, &[(0, Some(0)), (1, Some(2 << 20))])
                .await;

            it.check_stops(&it.operator, OTHER, "the batch at offset 1,")
                .await;
            assert!(it.log(NEW, OTHER).await.end <= 1);
        },
    );
}

#[test]
fn a_topic_of_the_target_that_is_no_copy_is_left_alone() {
    script(async |it| {
        it.admin(NEW).create(ORDERS, 2, &[]).await;
        it.write(OLD, ORDERS, 3).await;
        let text = "the target has a topic orders that is no copy";

        check_has(
            &it.operator.check().await.expect("it is read").problems,
            text,
        );
        it.check_stops(&it.operator, ORDERS, text).await;
        check_fails(it.promote(ORDERS).await, FAILED, "is no copy");
        check_fails(
            it.operator.force(&names(&[ORDERS])).await,
            FAILED,
            "is no copy",
        );
        check_fails(
            it.operator.restart(ORDERS, true).await,
            FAILED,
            "is no copy",
        );
        assert_eq!(it.log(NEW, ORDERS).await.end, 0);
    });
}

#[test]
fn a_cluster_is_not_copied_to_itself() {
    script(async |it| {
        let operator = Operator::new(&it.shared, Route { from: OLD, to: OLD });

        check_fails(it.try_copy(&operator).await, USAGE, "name the same cluster");
    });
}

#[test]
fn the_copy_of_a_deleted_topic_is_reported_and_kept() {
    script(async |it| {
        it.copy_orders().await;
        let mirror = it.operator.supervise(false);

        it.admin(OLD).delete(ORDERS).await;

        it.until(async || it.status_of(ORDERS, false).await.state == TopicState::SourceDeleted)
            .await;
        it.admin(OLD).create(OTHER, 1, &[]).await;
        it.copy().await;
        it.check_all_refuse("orders: the source has deleted it")
            .await;
        drop(mirror);
        assert_eq!(it.try_copy(&it.operator.excluding(ORDERS)).await, Ok(()));
        assert_eq!(it.operator.check_agreement().await, None);
        check_has(&it.messages(), "these topics are not promoted");
        check_fails(
            it.promote(ORDERS).await,
            FAILED,
            "the source has deleted it",
        );
        check_fails(
            it.operator.restart(ORDERS, true).await,
            FAILED,
            "the last copy",
        );
        assert_eq!(it.status_of(ORDERS, true).await.lag, None);
        assert_eq!(it.log(NEW, ORDERS).await.end, 3);
    });
}

#[test]
fn a_backup_keeps_deleted_records_and_stops_at_those_that_it_lacks() {
    script(async |it| {
        let backup = it.operator.with(|options| options.keep = true);
        it.write(OLD, ORDERS, 3).await;
        assert_eq!(it.try_copy(&backup).await, Ok(()));

        it.admin(OLD).delete_records(ORDERS, 0, 0).await;
        // A later run without `--keep` must not delete them either.
        it.copy_orders().await;
        it.write(OLD, ORDERS, 3).await;
        it.admin(OLD).delete_records(ORDERS, 0, 1).await;

        let text = "has deleted offsets 6 to 7 of partition 0 before they were copied";
        it.check_stops(&backup, ORDERS, text).await;
        check_fails(
            it.operator.restart(ORDERS, true).await,
            FAILED,
            "it is a backup",
        );
        assert_eq!(it.log(NEW, ORDERS).await.committed.len(), 6);
    });
}

#[test]
fn a_copy_follows_a_log_start_beyond_its_end_and_drops_the_open_transaction() {
    script(async |it| {
        let mut producer = it.begin_transaction(OLD, ORDERS).await;
        it.copy().await;
        producer.end(false).await.expect("it aborts");
        it.until(async || it.log(OLD, ORDERS).await.end == 2).await;
        it.write(OLD, ORDERS, 3).await;
        it.admin(OLD).delete_records(ORDERS, 0, 1).await;

        it.copy().await;

        let log = it.log(NEW, ORDERS).await;
        assert_eq!((log.start, log.stable_end, log.committed.len()), (4, 5, 1));
    });
}

#[test]
fn restart_deletes_only_a_stopped_copy_and_only_if_confirmed() {
    script(async |it| {
        it.copy_orders().await;
        check_fails(
            it.operator.restart(ORDERS, true).await,
            FAILED,
            "is not stopped",
        );

        it.create_orders_again().await;

        let lines = it.operator.restart(ORDERS, false).await.expect("it may go");
        check_has(&lines, "created again");
        assert!(it.has_copy(ORDERS));
        it.operator.force(&[]).await.expect("it is a copy");
        check_fails(
            it.operator.restart(ORDERS, true).await,
            FAILED,
            "it is promoted",
        );
    });
}

#[test]
fn a_lag_that_is_not_known_is_not_shown_as_zero() {
    script(async |it| {
        it.write(OLD, ORDERS, 3).await;
        let mirror = it.operator.supervise(false);
        it.until_shown(Some(0), false).await;

        drop(mirror);
        it.write(OLD, ORDERS, 2).await;

        assert_eq!(it.status_of(ORDERS, true).await.lag, Some(2));
        it.until_shown(None, false).await;
        let _mirror = it.operator.supervise(false);
        it.until_shown(Some(0), false).await;
        it.shared.with(|world| world.destroy(OLD));
        let status = it.operator.status(true).await.expect("the target is read");
        assert!(status.source_error.is_some() && !status.is_caught_up());
        it.until_shown(None, false).await;
        assert_eq!(it.shared.with(|world| world.transit.progress.lag), None);
    });
}

impl Script {
    async fn until_shown(&self, lag: Option<i64>, has_source: bool) {
        let is_shown = async || {
            let topics = self
                .operator
                .status(has_source)
                .await
                .expect("it is read")
                .topics;
            topics.first().is_some_and(|it| it.lag == lag)
        };
        self.until(is_shown).await;
    }
}

#[test]
fn verify_does_not_call_records_equal_that_are_not_copied() {
    script(async |it| {
        it.copy_orders().await;
        assert!(
            it.operator
                .verify(&[])
                .await
                .expect("it is read")
                .is_equal()
        );

        it.write(OLD, ORDERS, 2).await;

        let found = it.operator.verify(&[]).await.expect("it is read");
        assert!(!found.is_equal() && !found.has_differences());
        check_has(
            &found.topics[0].1.unverified,
            "offsets 3 to 4 are not copied yet",
        );
    });
}

#[test]
fn a_source_that_was_restored_from_a_snapshot_stops_the_topic() {
    script(async |it| {
        it.write(OLD, ORDERS, 3).await;
        let snapshot = it
            .shared
            .with(|world| world.sims[OLD].cluster.snapshot_disk(0));
        // Both continuations of the snapshot have the same leader epoch and the same end.
        for is_restored in [false, true] {
            it.shared.with(|world| {
                let sim = &mut world.sims[OLD];
                sim.cluster.kill(0);
                if is_restored {
                    *sim.cluster.net.world(0).disk(ShardId::ZERO) =
                        snapshot.copy_with_crash_seed(3);
                }
                restart(sim, 0);
            });
            it.shared.heal().await;
            it.write(OLD, ORDERS, 3).await;
            if !is_restored {
                it.copy().await;
            }
        }

        assert_eq!(it.status_of(ORDERS, true).await.lag, None);
        check_fails(it.promote(ORDERS).await, FAILED, "is stopped");
        it.check_stops(&it.operator, ORDERS, "the records at offset 5 differ")
            .await;
        it.check_restart_copies_again(ORDERS).await;
    });
}

#[test]
fn a_topic_that_was_created_again_with_fewer_partitions_before_its_copy_began_is_stopped() {
    script(async |it| {
        let mirror = it.operator.supervise(false);
        it.shared
            .until(|world| world.topic(NEW, ORDERS).is_some())
            .await;
        drop(mirror);

        it.admin(OLD).delete(ORDERS).await;
        it.admin(OLD).create(ORDERS, 1, &[]).await;

        let patient = it.operator.with(|it| it.timing.command = Span::seconds(20));
        it.check_stops(&patient, ORDERS, "more partitions than the source")
            .await;
        it.check_restart_copies_again(ORDERS).await;
    });
}

#[test]
fn a_backup_stays_one_if_the_state_of_the_mirror_is_deleted() {
    script(async |it| {
        it.write(OLD, ORDERS, 3).await;
        assert_eq!(
            it.try_copy(&it.operator.with(|it| it.keep = true)).await,
            Ok(())
        );
        it.admin(OLD).delete_records(ORDERS, 0, 1).await;

        it.admin(NEW).delete(STATE_TOPIC).await;
        it.try_copy(&it.operator).await.ok();

        check_fails(
            it.operator.restart(ORDERS, true).await,
            FAILED,
            "it is a backup",
        );
        assert_eq!(it.log(NEW, ORDERS).await.committed.len(), 3);
    });
}

#[test]
fn exchanged_sides_are_refused_before_the_original_is_changed() {
    script(async |it| {
        let exchanged = Operator::new(&it.shared, FAILBACK);
        check_fails(
            it.try_copy(&exchanged).await,
            FAILED,
            "no topic is selected",
        );
        it.copy_orders().await;

        let result = it.try_copy(&exchanged).await;

        check_fails(result, USAGE, "are --from and --to exchanged?");
        assert!(
            it.shared
                .with(|world| world.topic(OLD, STATE_TOPIC).is_none())
        );
    });
}

#[test]
fn a_copy_that_is_stopped_before_it_has_caught_up_is_no_success() {
    script(async |it| {
        let (operator, stop) = (
            it.operator.with(|it| it.until_caught_up = true),
            Stop::default(),
        );

        stop.set();

        check_fails(
            operator.run(false, stop).await,
            TRY_AGAIN,
            "before it had caught up",
        );
    });
}

#[test]
fn a_suspended_mirror_accepts_what_another_has_copied_from_a_later_leader() {
    script(async |it| {
        it.create_compacted().await;
        it.write(OLD, KEYS, 1).await;
        let mut first = std::pin::pin!(it.operator.run(false, Stop::default()));
        it.shared.within(Span::seconds(3), first.as_mut()).await;
        it.shared.with(|world| world.sims[OLD].cluster.kill(0));
        it.shared.heal().await;
        it.write_keys(OLD, KEYS, &[(99, Some(0))]).await;
        it.copy().await;
        it.compact_away(1).await;

        it.shared.within(Span::seconds(10), first).await;

        assert_eq!(it.operator.difference(KEYS).await, None);
    });
}

#[test]
fn a_mirror_does_not_replace_the_checkpoint_that_another_has_stored_for_a_newer_leader() {
    script(async |it| {
        it.copy_orders().await;
        let _mirror = it.operator.supervise(false);
        let status = async || it.status_of(ORDERS, false).await;
        it.until(async || status().await.lag == Some(0)).await;
        let read = async || {
            it.client(NEW)
                .read_log(STATE_TOPIC, 1)
                .await
                .expect("it exists")
        };
        let (id, end) = (
            it.shared
                .with(|world| world.topic(NEW, ORDERS).map(|it| it.id)),
            read().await.end,
        );
        let key = format!(r#"{{"checkpoint":["{}",0]}}"#, id.expect("it exists"));
        let value = r#"{"offset":3,"leader_epoch":99,"has_gap":false,"has_begun":true,
            "source_end":3}"#;
        let batch = BatchBuilder::new().base_offset(end).record(NewRecord {
            timestamp: 1,
            key: Some(key.as_bytes()),
            value: Some(value.as_bytes()),
            headers: &[],
        });
        let mut request = append_of(STATE_TOPIC, MirrorAppend::new(end, -1), &[batch.build()]);
        request.topic_data[0].partition_data[0].index = 1;
        let response = it.client(NEW).call(None, &request, 9).await;
        assert_eq!(response.map(|it| outcome(&it).0), Some(0));

        it.write(OLD, ORDERS, 1).await;
        it.until(async || it.log(NEW, ORDERS).await.end == 4).await;
        let copied_ms = it.shared.with(|world| world.wall_ms());
        it.until(async || status().await.reported_ms > Some(copied_ms))
            .await;

        assert_eq!(read().await.end, end + 1);
    });
}
