//! The disk, the settings and the topics that a seed draws.

use std::sync::Arc;

use thalweg_admin::{BrokerConfig, BrokerKey};
use thalweg_base::ByteCount;
use thalweg_base::limits::RESERVE_SEGMENTS;
use thalweg_base::random::Random;
use thalweg_journal::Settings;
use thalweg_shard::ShardConfig;

use simulator::broker::boot;

pub const SEGMENT: u64 = 1 << 20;

/// What the operator does to a topic, at the latest when the writes stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Remedy {
    None,
    Delete,
    /// Sets the retention to a second.
    ShortenRetention,
}

#[derive(Clone, Debug)]
pub struct TopicPlan {
    pub partitions: usize,
    pub value_bytes: usize,
    /// The partitions in one request. With 1, each batch is padded to a block.
    pub width: usize,
    /// The topic's relative share of the written bytes.
    pub weight: u64,
    pub retention: (&'static str, &'static str),
    /// Whether short-lived idempotent producers write the topic, so that their state grows.
    pub has_many_producers: bool,
    pub remedy: Remedy,
}

#[derive(Clone, Debug)]
pub struct Scenario {
    pub capacity: u64,
    /// The bytes of batches and their index that the producers try to write.
    pub load_bytes: u64,
    pub topics: Vec<TopicPlan>,
    pub sorts: bool,
    /// Whether idle producers expire within the run.
    pub expires_producers: bool,
    sort_delay_ms: &'static str,
    cache: ByteCount,
    parts_max: usize,
}

fn pick<T: Copy>(random: &mut Random, choices: &[T]) -> T {
    choices[random.below(choices.len() as u64) as usize]
}

impl Scenario {
    pub fn draw(random: &mut Random) -> Self {
        let small_disk = (20 + random.below(16)) * SEGMENT;
        let has_many_producers = random.one_in(3);
        let topics = (0..2 + random.below(3)).map(|number| match number {
            0 if has_many_producers => TopicPlan::draw_with_many_producers(random),
            _ => TopicPlan::draw(random),
        });
        Self {
            topics: topics.collect(),
            capacity: pick(random, &[small_disk, small_disk, 1 << 40]),
            load_bytes: small_disk * (7 + random.below(8)) / 10,
            sorts: !random.one_in(6),
            expires_producers: random.one_in(2),
            sort_delay_ms: pick(random, &["0", "10000", "10000", "3600000"]),
            cache: ByteCount::kib(pick(random, &[512, 4_096])),
            parts_max: pick(random, &[6, 32]),
            // This takes no draw, so that a seed keeps its load.
        }
    }

    pub fn config(&self) -> ShardConfig {
        let journal = Settings {
            reserve_bytes: ByteCount(RESERVE_SEGMENTS * SEGMENT),
            parts_max: self.parts_max,
            ..boot::journal(ByteCount(SEGMENT), self.cache)
        };
        let expiration = if self.expires_producers {
            "60000"
        } else {
            "86400000"
        };
        let mut broker = BrokerConfig::default();
        for (name, value) in [
            ("journal.sort.enable", &*self.sorts.to_string()),
            ("journal.sort.delay.ms", self.sort_delay_ms),
            ("log.retention.check.interval.ms", "5000"),
            ("producer.id.expiration.ms", expiration),
        ] {
            let key = BrokerKey::find(name).expect("the key exists");
            broker.set(key, value).expect("the value is valid");
        }
        let mut config = boot::config(1, journal);
        config.apply(Arc::new(broker));
        config
    }
}

impl TopicPlan {
    fn draw(random: &mut Random) -> Self {
        let partitions = pick(random, &[1, 4, 16]);
        let value_bytes = pick(random, &[300, 1_000, 2_200, 16_000]);
        let retentions = [
            ("retention.ms", "-1"),
            ("retention.ms", "-1"),
            ("retention.ms", "20000"),
            ("retention.bytes", "200000"),
        ];
        Self {
            partitions,
            value_bytes: value_bytes.max(2_200 / partitions),
            width: pick(random, &[partitions, partitions.div_ceil(2)]),
            weight: 1 + random.below(5),
            retention: pick(random, &retentions),
            has_many_producers: false,
            remedy: pick(
                random,
                &[
                    Remedy::None,
                    Remedy::None,
                    Remedy::Delete,
                    Remedy::ShortenRetention,
                ],
            ),
        }
    }

    fn draw_with_many_producers(random: &mut Random) -> Self {
        Self {
            partitions: 48,
            value_bytes: 16,
            width: 48,
            weight: 2 + random.below(8),
            has_many_producers: true,
            ..Self::draw(random)
        }
    }
}
