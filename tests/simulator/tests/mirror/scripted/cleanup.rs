//! Compaction and retention, which the two sides apply at different times.

use super::super::world::FAILBACK;
use super::*;
use simulator::broker::produce_of;
use simulator::clients::copied::outcome;
use thalweg_base::failure::FAILED;
use thalweg_wire::batch::{BatchBuilder, NewRecord};

impl Script {
    /// Writes one record of `KEYS` in each of `count` transactions, which stay open.
    async fn begin_transactions(&self, count: u16) -> Vec<Producer> {
        let mut producers = Vec::new();
        for key in 0..count {
            let mut producer = Producer::new(&self.shared, OLD);
            producer
                .init_transactions(&format!("tx{key}"), false, 600_000)
                .await;
            self.write_in_transaction(&mut producer, OLD, (KEYS, key))
                .await;
            producers.push(producer);
        }
        producers
    }

    /// Copies a record of each of `count` open transactions. While no mirror runs, they commit, and
    /// compaction removes those records and one more, but no marker. Then the copy continues.
    async fn compact_open_transactions(&self, operator: &Operator, count: u16) {
        self.create_compacted().await;
        let day = ("delete.retention.ms", "86400000");
        self.admin(OLD).set_config(KEYS, day).await;
        let producers = self.begin_transactions(count).await;
        assert_eq!(self.try_copy(operator).await, Ok(()));
        self.write(OLD, KEYS, 1).await;
        for mut producer in producers {
            producer.end(true).await.expect("it commits");
        }
        self.write(OLD, KEYS, count).await;
        for offset in 0..=count {
            self.compact_away(offset.into()).await;
        }
        assert_eq!(self.try_copy(operator).await, Ok(()));
    }
}

#[test]
fn a_short_pause_does_not_stop_a_compacted_topic_with_several_open_transactions() {
    script(async |it| {
        it.compact_open_transactions(&it.operator, 3).await;

        assert_eq!(it.operator.difference(KEYS).await, None);
    });
}

#[test]
fn a_small_gap_does_not_stop_a_copy_whose_open_transactions_both_sides_have_deleted() {
    script(async |it| {
        it.create_compacted().await;
        let policy = ("cleanup.policy", "compact,delete");
        it.admin(OLD).set_config(KEYS, policy).await;
        let producers = it.begin_transactions(2).await;
        it.write_keys(OLD, KEYS, &[(2, Some(0))]).await;
        it.copy().await;
        it.admin(OLD).delete_records(KEYS, 0, 1).await;
        it.copy().await;
        assert_eq!(it.log(NEW, KEYS).await.start, 2);
        // The gap will be offset 3 alone, and two abort markers would need two offsets.
        it.write_keys(OLD, KEYS, &[(3, Some(0)), (4, Some(0))])
            .await;
        for mut producer in producers {
            producer.end(true).await.expect("it commits");
        }
        it.write_keys(OLD, KEYS, &[(3, Some(0))]).await;
        it.compact_away(3).await;

        it.copy().await;

        assert_eq!(it.operator.difference(KEYS).await, None);
    });
}

#[test]
fn a_backup_keeps_a_committed_transaction_whose_records_the_source_has_compacted() {
    script(async |it| {
        let backup = it.operator.with(|it| it.keep = true);

        it.compact_open_transactions(&backup, 1).await;

        assert!(it.log(NEW, KEYS).await.committed.contains_key(&0));
    });
}

#[test]
fn a_backup_that_continues_after_reverse_keeps_its_earlier_records() {
    script(async |it| {
        it.promote_orders().await;
        it.operator.reverse(&[]).await.expect("it was planned");
        it.write(NEW, ORDERS, 2).await;
        it.admin(NEW).delete_records(ORDERS, 0, 2).await;

        let backup = Operator::new(&it.shared, FAILBACK).with(|it| it.keep = true);
        assert_eq!(it.try_copy(&backup).await, Ok(()));

        assert_eq!(it.log(OLD, ORDERS).await.committed.len(), 5);
    });
}

#[test]
fn a_size_limit_explains_deleted_records_only_if_the_copy_has_reached_it() {
    for policy in ["delete", "compact,delete"] {
        script(async |it| {
            it.admin(OLD)
                .set_config(ORDERS, ("cleanup.policy", policy))
                .await;
            it.copy_orders().await;
            it.admin(NEW).delete_records(ORDERS, 0, 2).await;
            let promote_with = async |limit| {
                it.admin(OLD)
                    .set_config(ORDERS, ("retention.bytes", limit))
                    .await;
                it.promote(ORDERS).await
            };

            check_fails(
                promote_with("300").await,
                FAILED,
                "which the source still retains",
            );
            let promoted = promote_with("100").await.expect("the limit is reached");
            check_has(&promoted[0].notes, "expired records");
        });
    }
}

#[test]
fn a_copy_that_has_compacted_what_the_source_now_keeps_is_not_promoted() {
    script(async |it| {
        it.admin(OLD)
            .create(KEYS, 1, &[("cleanup.policy", "compact")])
            .await;
        it.write_keys(OLD, KEYS, &[(0, Some(0)); 3]).await;
        it.copy().await;
        it.admin(NEW)
            .set_config(KEYS, ("max.compaction.lag.ms", "100"))
            .await;
        it.until(async || it.log(NEW, KEYS).await.committed.len() < 3)
            .await;

        it.admin(OLD)
            .set_config(KEYS, ("cleanup.policy", "delete"))
            .await;
        it.copy().await;

        let verified = it.operator.verify(&names(&[KEYS])).await;
        assert!(verified.expect("it is read").has_differences());
        check_fails(it.promote(KEYS).await, FAILED, "lacks offset 0");
        it.check_restart_follows_the_advice().await;
    });
}

#[test]
fn a_compaction_that_was_turned_on_and_off_during_a_pause_is_no_truncation() {
    script(async |it| {
        let mut admin = it.admin(OLD);
        admin
            .create(KEYS, 1, &[("max.compaction.lag.ms", "100")])
            .await;
        it.write_keys(OLD, KEYS, &[(99, Some(0))]).await;
        it.copy().await;
        admin.set_config(KEYS, ("cleanup.policy", "compact")).await;
        it.compact_away(0).await;
        admin.set_config(KEYS, ("cleanup.policy", "delete")).await;

        it.copy().await;

        assert_eq!(it.operator.difference(KEYS).await, None);
    });
}

#[test]
fn a_backup_that_may_have_missed_a_marker_stops_also_if_the_retention_is_raised_later() {
    script(async |it| {
        it.create_compacted().await;
        let mut producer = it.begin_transaction(OLD, KEYS).await;
        let backup = it.operator.with(|it| it.keep = true);
        assert_eq!(it.try_copy(&backup).await, Ok(()));
        producer.end(false).await.expect("it aborts");
        it.write_in_transaction(&mut producer, OLD, (KEYS, 0)).await;
        producer.end(true).await.expect("it commits");
        it.compact_away(1).await;

        it.admin(OLD)
            .set_config(KEYS, ("delete.retention.ms", "86400000"))
            .await;
        check_fails(it.try_copy(&backup).await, FAILED, "not copied: keys");

        let log = it.log(NEW, KEYS).await;
        assert_eq!((log.stable_end, log.end), (0, 1));
        check_has(&it.messages(), "may have removed the marker");
    });
}

#[test]
fn a_log_start_of_a_compacted_copy_may_pass_only_superseded_records() {
    for (kept, is_equal) in [(2, true), (1, false)] {
        script(async |it| {
            it.admin(OLD)
                .create(KEYS, 1, &[("cleanup.policy", "compact,delete")])
                .await;
            it.write_keys(OLD, KEYS, &[0, 0, 1].map(|key| (key, Some(0))))
                .await;
            it.copy().await;

            it.admin(NEW).delete_records(KEYS, 0, kept).await;

            let verified = it.operator.verify(&[]).await.expect("it is read");
            assert_eq!(verified.is_equal(), is_equal, "{verified:?}");
            assert_eq!(it.promote(KEYS).await.is_ok(), is_equal);
        });
    }
}

#[test]
fn an_expired_batch_does_not_explain_the_deletion_of_a_newer_one_before_it() {
    script(async |it| {
        it.write(OLD, ORDERS, 1).await;
        let expired = NewRecord {
            timestamp: 1,
            key: None,
            value: None,
            headers: &[],
        };
        let request = produce_of(ORDERS, 0, -1, BatchBuilder::new().record(expired).build());
        let response = it.client(OLD).call_leader((ORDERS, 0), &request, 9).await;
        assert_eq!(response.as_ref().map(outcome), Some((0, 1)));
        it.copy_orders().await;

        it.admin(NEW).delete_records(ORDERS, 0, 3).await;

        check_fails(
            it.promote(ORDERS).await,
            FAILED,
            "has deleted offsets 0 to 1",
        );
    });
}
