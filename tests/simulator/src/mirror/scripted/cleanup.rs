//! Compaction and retention, which the two sides apply at different times.

use super::super::world::FAILBACK;
use super::*;

impl Script {
    /// Copies a record of each of `count` open transactions. While no mirror runs, they commit, and
    /// compaction removes those records and one more, but no marker. Then the copy continues.
    async fn compact_open_transactions(&self, operator: &Operator, count: u16) {
        self.create_compacted().await;
        let day = ("delete.retention.ms", "86400000");
        self.admin(OLD).set_config(KEYS, day).await;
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
