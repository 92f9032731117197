//! Measures rates with token buckets. A client that exceeds its quota is paused after each request
//! for as long as that request is worth, so its rate is even. Kafka's windows let it send ten
//! seconds' worth at once, and then pause it for as long.

use std::collections::{BTreeMap, HashMap};

use super::config::{Limit, QuotaKind};
use thalweg_base::{ShardId, Span, Ticks};

/// The capacity of a bucket, as the time in which its quota fills it.
const BURST: Span = Span::seconds(1);
/// The same for mutations, as in Kafka (KIP-599).
const MUTATIONS_BURST: Span = Span::seconds(11);
/// The longest delay for `request_percentage`, as in Kafka.
const REQUEST_DELAY_MAX: Span = Span::seconds(1);

/// The most buckets per shard. Clients choose their ids, so further ones share one bucket per kind.
const BUCKETS_MAX: usize = 100_000;

/// The identity of a bucket: a hash of the quota's kind and value, and of the names that share it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BucketId(pub(super) u64);

/// What a shard has charged to a quota, as the nanoseconds in which the quota allows that much.
#[derive(Clone, Copy, Debug)]
pub struct QuotaUsage {
    pub shard: ShardId,
    pub bucket: BucketId,
    pub amount: u64,
}

/// One shard's view of what the clients of its node have used.
///
/// Each shard compares against the node's whole quota, because steering may put all connections of
/// a client on one. The shards exchange their usage through `take_unreported` and `add_remote`.
#[derive(Debug, Default)]
pub struct Meter {
    /// When each bucket is full again.
    buckets: HashMap<BucketId, Ticks>,
    unreported: BTreeMap<BucketId, u64>,
}

impl Meter {
    /// Records usage, and returns how long the client must now be throttled.
    pub fn charge(&mut self, limit: Limit, amount: u64, now: Ticks) -> Span {
        let id = self.bucket_of(limit);
        let mut amount = earned_in(limit, amount).0;
        if limit.kind == QuotaKind::RequestPercentage {
            // A debt that the delays cannot repay would grow without a limit.
            let debt_max = BURST.0 + REQUEST_DELAY_MAX.0;
            amount = amount.min(debt_max.saturating_sub(self.debt(id, now).0));
        }
        self.add(id, amount, now);
        let unreported = self.unreported.entry(id).or_default();
        *unreported = unreported.saturating_add(amount);
        self.delay(limit, now)
    }

    /// Returns the time after which the measured rate would be down to the quota.
    pub fn delay(&self, limit: Limit, now: Ticks) -> Span {
        let debt = self.debt(self.bucket_of(limit), now);
        let beyond = |burst: Span| Span(debt.0.saturating_sub(burst.0));
        match limit.kind {
            QuotaKind::ControllerMutationRate => beyond(MUTATIONS_BURST),
            QuotaKind::RequestPercentage => beyond(BURST).min(REQUEST_DELAY_MAX),
            _ => beyond(BURST),
        }
    }

    fn debt(&self, id: BucketId, now: Ticks) -> Span {
        self.buckets.get(&id).map_or(Span(0), |it| it.since(now))
    }

    /// Returns the usage since the last call, for the other shards.
    pub fn take_unreported(&mut self) -> Vec<(BucketId, u64)> {
        std::mem::take(&mut self.unreported).into_iter().collect()
    }

    /// Records usage on another shard.
    pub fn add_remote(&mut self, id: BucketId, amount: u64, now: Ticks) {
        if self.buckets.len() < BUCKETS_MAX || self.buckets.contains_key(&id) {
            self.add(id, amount, now);
        }
    }

    /// Forgets the full buckets.
    pub fn expire(&mut self, now: Ticks) {
        self.buckets.retain(|_, full_at| *full_at > now);
    }

    fn add(&mut self, id: BucketId, amount: u64, now: Ticks) {
        let full_at = self.buckets.entry(id).or_default();
        *full_at = Ticks(now.max(*full_at).0.saturating_add(amount));
    }

    fn bucket_of(&self, limit: Limit) -> BucketId {
        if self.buckets.len() < BUCKETS_MAX || self.buckets.contains_key(&limit.bucket) {
            return limit.bucket;
        }
        BucketId(limit.kind as u64)
    }
}

/// Returns the time for which the quota allows `amount`.
fn earned_in(limit: Limit, amount: u64) -> Span {
    Span((amount as f64 / limit.per_second * 1e9) as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: Limit = Limit {
        kind: QuotaKind::ProducerByteRate,
        bucket: BucketId(77),
        per_second: 1_000.0,
    };

    #[test]
    fn a_burst_of_one_second_is_free_and_the_excess_is_waited_off() {
        let (mut meter, now) = (Meter::default(), Ticks(0));

        assert_eq!(meter.charge(LIMIT, 1_000, now), Span(0));
        assert_eq!(meter.charge(LIMIT, 2_000, now), Span::seconds(2));
        assert_eq!(meter.delay(LIMIT, now + Span::seconds(2)), Span(0));
    }

    #[test]
    fn usage_on_another_shard_counts_once() {
        let (mut one, mut other, now) = (Meter::default(), Meter::default(), Ticks(0));
        one.charge(LIMIT, 6_000, now);
        other.charge(LIMIT, 6_000, now);

        for (id, amount) in [one.take_unreported(), one.take_unreported()].concat() {
            other.add_remote(id, amount, now);
        }

        assert_eq!(other.delay(LIMIT, now), Span::seconds(11));
        let unreported = other.take_unreported();
        assert_eq!(unreported, [(LIMIT.bucket, Span::seconds(6).0)]);
    }

    #[test]
    fn the_debt_of_mutations_lasts_on_every_shard_until_it_is_repaid() {
        let kind = QuotaKind::ControllerMutationRate;
        let limit = Limit {
            kind,
            bucket: BucketId(77),
            per_second: 2.0,
        };
        let at = |seconds| Ticks(0) + Span::seconds(seconds);
        let (mut one, mut other) = (Meter::default(), Meter::default());

        assert_eq!(one.charge(limit, 22, at(500)), Span(0));
        assert_eq!(one.charge(limit, 200, at(500)), Span::seconds(100));
        for (id, amount) in one.take_unreported() {
            other.add_remote(id, amount, at(500));
        }

        for mut meter in [one, other] {
            meter.expire(at(560));
            assert_eq!(meter.delay(limit, at(560)), Span::seconds(40));
            assert_eq!(meter.delay(limit, at(600)), Span(0));
            meter.expire(at(611));
            assert!(meter.buckets.is_empty());
        }
    }

    #[test]
    fn endless_client_ids_neither_grow_the_table_nor_escape_the_quota() {
        let (mut meter, now) = (Meter::default(), Ticks(0));
        let delays = (0..BUCKETS_MAX as u64 + 20).map(|id| {
            let bucket = BucketId(100 + id);
            meter.charge(Limit { bucket, ..LIMIT }, 1_000, now)
        });

        assert_eq!(delays.max(), Some(Span::seconds(19)));
        assert_eq!(meter.buckets.len(), BUCKETS_MAX + 1);
        meter.expire(now + Span::seconds(20));
        assert!(meter.buckets.is_empty());
    }
}
