//! Smaller deliveries for records that approach the delivery count limit (KAFKA-17541).
//!
//! A consumer that fails on one record usually releases all records that came with it. If they
//! were always delivered together, all of them would reach the limit and be archived. So from half
//! the limit on, an in-flight batch is delivered apart from other batches and in parts that halve
//! with each attempt, and the last attempt delivers a record alone. The numbers are those of
//! Kafka's `SharePartition`.

/// Delivery counts below this are never throttled.
const THRESHOLD_MIN: i16 = 2;

/// Decides how many records one acquisition may take from one partition.
#[derive(Debug)]
pub(super) struct Throttle {
    /// `share.delivery.count.limit`.
    deliveries_max: i16,
    /// The acquisition's record limit, set by its first throttled record.
    records_max: Option<usize>,
}

impl Throttle {
    pub fn new(deliveries_max: i16) -> Self {
        Self {
            deliveries_max,
            records_max: None,
        }
    }

    /// Returns true if a record with this delivery count is throttled.
    pub fn applies_to(&self, deliveries: i16) -> bool {
        deliveries >= self.threshold()
    }

    /// Returns the acquisition's total record limit if it continues with records delivered
    /// `deliveries` times, from an in-flight batch of `batch_records`.
    pub fn limit(&mut self, deliveries: i16, batch_records: usize) -> usize {
        if !self.applies_to(deliveries) {
            return self.records_max.unwrap_or(usize::MAX);
        }
        if deliveries >= self.deliveries_max - 1 {
            return *self.records_max.insert(1);
        }
        let halvings = u32::from(deliveries.abs_diff(self.threshold())) + 1;
        let part = batch_records.checked_shr(halvings).unwrap_or(0);
        *self.records_max.get_or_insert(part.max(1))
    }

    /// Returns half the delivery count limit, rounded up.
    fn threshold(&self) -> i16 {
        (self.deliveries_max - self.deliveries_max / 2).max(THRESHOLD_MIN)
    }
}
