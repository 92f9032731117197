//! The source's leader has records that an earlier leader had compacted. Each test appends what a
//! mirror would have copied from that one.

use bytes::Bytes;

use super::*;
use simulator::clients::copied::{append_of, edited, outcome};
use thalweg_base::failure::FAILED;
use thalweg_wire::batch::Marker;
use thalweg_wire::mirror::MirrorAppend;

/// The coordinator epochs of the markers that the mirror writes into a gap.
const LAST_MARKER: i32 = -2;
const EARLIER_MARKER: i32 = -3;

impl Script {
    /// Creates `KEYS` with too few records to be compacted.
    async fn create_dirty(&self) {
        self.admin(OLD)
            .create(KEYS, 1, &[("cleanup.policy", "compact")])
            .await;
    }

    async fn append_after_first_record(&self, batch: Bytes) {
        let request = append_of(KEYS, MirrorAppend::new(1, -1), &[batch]);
        let response = self.client(NEW).call_leader((KEYS, 0), &request, 9).await;
        assert_eq!(response.map(|it| outcome(&it).0), Some(0));
    }

    /// Aborts a copied transaction at offset 1, where the source has a batch of three records.
    async fn abort_within_batch(&self, coordinator_epoch: i32) {
        self.create_dirty().await;
        let mut producer = self.begin_transaction(OLD, KEYS).await;
        self.copy().await;
        let sent = producer
            .send(&self.destination(OLD, KEYS), &[(0, Some(0)); 3])
            .await;
        assert_eq!(sent, Ok(()));
        producer.end(true).await.expect("it commits");
        self.until(async || self.log(OLD, KEYS).await.stable_end == 5)
            .await;
        self.write(OLD, KEYS, 1).await;
        let marker = Marker {
            producer_id: self.log(OLD, KEYS).await.batches[0].0.producer_id,
            producer_epoch: 0,
            commits: false,
            coordinator_epoch,
        };
        let marker = marker.batch(1).expect("it is valid").bytes;
        self.append_after_first_record(edited(&marker, |it| it.base_offset = 1))
            .await;
    }
}

#[test]
fn a_record_at_the_offset_of_the_mirrors_own_marker_is_no_truncation() {
    script(async |it| {
        it.abort_within_batch(LAST_MARKER).await;

        it.copy().await;

        assert_eq!(it.operator.difference(KEYS).await, None);
        it.promote(KEYS).await.expect("it has all keys");
    });
}

#[test]
fn a_copy_that_has_only_some_of_the_markers_for_a_gap_is_stopped() {
    script(async |it| {
        it.abort_within_batch(EARLIER_MARKER).await;

        check_fails(it.try_copy(&it.operator).await, FAILED, "not copied: keys");

        check_has(&it.messages(), "may have removed the marker");
    });
}

#[test]
fn a_missed_tombstone_is_found_also_if_the_leader_still_has_the_deleted_value() {
    script(async |it| {
        it.create_dirty().await;
        it.write(OLD, KEYS, 1).await;
        it.copy().await;
        it.write_keys(OLD, KEYS, &[(0, None), (1, Some(0))]).await;

        it.append_after_first_record(it.log(OLD, KEYS).await.batches.remove(2).1)
            .await;

        let reason = "only the source has deleted the key at offset 0";
        let verified = it
            .operator
            .verify(&names(&[KEYS]))
            .await
            .expect("it is read");
        check_has(&verified.topics[0].1.differences, reason);
        check_fails(it.promote(KEYS).await, FAILED, reason);
        check_fails(it.try_copy(&it.operator).await, FAILED, "not copied: keys");
    });
}
