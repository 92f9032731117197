//! `mirror run --back`: produces the new batches of promoted topics to their old source.
//!
//! Kafka cannot append at an offset. So each batch is produced as it is, and the offset that it
//! gets is checked. That cannot reproduce a marker or a gap. A partition's producer id is stored,
//! and a batch's sequence number follows from its offset, so that Kafka recognises a batch which a
//! killed process had sent.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use uuid::Uuid;

use crate::batches::{Batch, Reader, time_for, with_header};
use crate::compare::{Pair, compare_range};
use crate::copies::{Clusters, KnownCopy, Situation};
use crate::network::Network;
use crate::partitions::{Bound, all_offsets, produce};
use crate::reports::Reports;
use crate::reverse::check_prefix;
use crate::run::interrupted;
use crate::state::{self, Change, Key, Promotion, WayBack};
use crate::tasks::{Context, some_of};
use crate::{OnProgress, RunOptions, Snapshot, TopicProgress, TopicState};
use thalweg_base::failure::Failure;
use thalweg_wire::batch::{BATCH_HEADER_BYTES, BatchHeader, TimestampType};

/// The most partitions that are copied at once, each with one fetch in memory.
const PARTITIONS_AT_ONCE: usize = 100;
const ALTERNATIVE: &str = "MirrorMaker 2 can copy it, with other offsets";

struct Back<'a> {
    clusters: Clusters<'a>,
    options: &'a RunOptions,
    ways: BTreeMap<(Uuid, i32), WayBack>,
    /// The partitions whose common prefix has been checked in this run.
    checked: BTreeSet<(Uuid, i32)>,
    stopped: BTreeMap<Arc<str>, String>,
    snapshot: Snapshot,
}

/// A partition that is being copied.
struct Transfer<'a> {
    pair: Pair,
    way: WayBack,
    reader: Reader<'a>,
}

/// Copies the selected promoted topics back until the driver is stopping.
///
/// # Errors
/// No selected topic is promoted. With `until_caught_up`, a topic is stopped.
pub async fn run_back(
    net: &dyn Network,
    options: &RunOptions,
    on_progress: OnProgress<'_>,
) -> Result<(), Failure> {
    let mut clusters = Clusters::new(net, &options.timing);
    let context = clusters.context;
    let mut situation = clusters.retry(async |it| it.read(&[]).await).await?;
    let mut back = Back {
        clusters,
        options,
        ways: std::mem::take(&mut situation.state.ways_back),
        checked: BTreeSet::new(),
        stopped: BTreeMap::new(),
        snapshot: Snapshot::default(),
    };
    if back.topics(&situation).is_empty() {
        let message =
            "no selected topic is promoted; the source still has all records of the others";
        return Err(Failure::failed(message));
    }
    report_new_topics(&context, &situation, options);
    let (mut reports, mut read_at) = (Reports::new(context, on_progress), context.now());
    while !net.is_stopping() {
        back.round(&situation).await;
        let snapshot = reports.progress(back.snapshot.clone());
        let has_ended = options.until_caught_up || back.stopped.len() == snapshot.topics.len();
        if has_ended && snapshot.lag == Some(0) {
            let failed =
                || Failure::failed(format!("not copied back: {}", some_of(back.stopped.keys())));
            return back.stopped.is_empty().then_some(()).ok_or_else(failed);
        }
        if let Some(failure) = reports
            .lasting_failure()
            .filter(|_| options.until_caught_up)
        {
            return Err(failure);
        }
        if snapshot.lag.is_none_or(|it| it == 0) {
            context.sleep(options.timing.retry).await;
        }
        if snapshot.lag.is_none() || context.now().since(read_at) > options.timing.topics {
            let result = back.clusters.read(&[]).await;
            reports.failure("looking up topics", result.as_ref().err());
            (situation, read_at) = (
                back.clusters.note(result).unwrap_or(situation),
                context.now(),
            );
        }
    }
    interrupted(options)
}

fn report_new_topics(context: &Context<'_>, situation: &Situation, options: &RunOptions) {
    let names = situation.target.topology.topics.keys();
    let names = some_of(names.filter(|it| options.topics.contains(it) && !situation.has_copy(it)));
    if !names.is_empty() {
        context.info(format!(
            "these topics began on the target, and are not copied back: {names}"
        ));
    }
}

/// Returns the promotion of a topic whose source can take its new records.
fn check_topic<'a>(situation: &Situation, copy: &KnownCopy<'a>) -> Result<&'a Promotion, Failure> {
    let Some(promotion) = copy.promotion.filter(|it| !it.is_forced) else {
        let message = format!("it was promoted by force, so the sides differ. {ALTERNATIVE}");
        return Err(Failure::failed(message));
    };
    situation.check_continues(copy)?;
    let configs = &situation.source.configs_of(&copy.name)?.values;
    if configs
        .get("message.timestamp.type")
        .is_some_and(|it| it == "LogAppendTime")
    {
        let message = "the source has LogAppendTime, and would replace the timestamps";
        return Err(Failure::failed(message));
    }
    situation.partition_count(&copy.name).map(|_| promotion)
}

/// Returns the batch as its producer must send it, or why Kafka would not store it as it is.
fn prepare(batch: &Batch, way: &WayBack) -> Result<Bytes, String> {
    let offset = way.offset;
    if batch.start() != offset || batch.lacks_records() || batch.header.removal_ms().is_some() {
        return Err(format!(
            "offset {offset} is deleted or compacted, and Kafka cannot skip offsets"
        ));
    }
    if batch.header.is_transactional() || batch.header.is_control() {
        return Err(format!(
            "offset {offset} is in a transaction, whose marker Kafka cannot be given"
        ));
    }
    if batch.header.timestamp_type() == TimestampType::LogAppendTime {
        return Err(format!(
            "offset {offset} has LogAppendTime, which Kafka would replace"
        ));
    }
    let header = BatchHeader {
        base_offset: 0,
        leader_epoch: -1,
        producer_id: way.producer_id,
        producer_epoch: way.producer_epoch,
        base_sequence: ((offset - way.first_offset) & i64::from(i32::MAX)) as i32,
        ..batch.header
    };
    Ok(with_header(header, &batch.bytes[BATCH_HEADER_BYTES..]))
}

impl<'a> Back<'a> {
    fn topics<'s>(&self, situation: &'s Situation) -> Vec<KnownCopy<'s>> {
        let names = situation.names_or_all(&[]).into_iter();
        let names = names.filter(|it| self.options.topics.contains(it));
        let copies = names.filter_map(|name| situation.copy(&name).ok());
        copies
            .filter(|it| it.current_promotion().is_some())
            .collect()
    }

    /// Copies each topic for a while, and updates the snapshot.
    async fn round(&mut self, situation: &Situation) {
        self.snapshot.topics.clear();
        for copy in self.topics(situation) {
            let name = copy.name.clone();
            let result = match self.stopped.get(&name) {
                Some(reason) => Err(Failure::failed(reason)),
                None => self.copy_topic(situation, &copy).await,
            };
            let (state, lag, reason) = match self.clusters.note(result) {
                Ok(lag) => (TopicState::Copying, Some(lag), None),
                Err(it) if it.is_retriable() => (TopicState::Waiting, None, Some(it.message)),
                Err(it) => {
                    self.stopped.insert(name.clone(), it.message.clone());
                    (TopicState::Stopped, None, Some(it.message))
                }
            };
            self.snapshot.topics.push(TopicProgress {
                name,
                state,
                lag,
                reason,
                unverified: 0,
            });
        }
        let running = self
            .snapshot
            .topics
            .iter()
            .filter(|it| it.state != TopicState::Stopped);
        self.snapshot.lag = running.map(|it| it.lag).sum();
    }

    /// Returns the lag that is left.
    async fn copy_topic(
        &mut self,
        situation: &Situation,
        copy: &KnownCopy<'_>,
    ) -> Result<i64, Failure> {
        let (context, name) = (self.clusters.context, &copy.name);
        let promotion = check_topic(situation, copy)?;
        let sources = situation.source.topology.routes(name)?;
        let targets = situation.target.topology.routes(name)?;
        let old_ends = all_offsets(&context, &sources, Bound::HighWatermark).await?;
        let new_ends = all_offsets(&context, &targets, Bound::HighWatermark).await?;
        let (mut lag, mut transfers) = (0, Vec::new());
        let pairs = sources
            .into_iter()
            .zip(targets)
            .map(|(source, target)| Pair { source, target });
        for (pair, (old_end, new_end)) in pairs.zip(old_ends.into_iter().zip(new_ends)) {
            let key = (copy.id, pair.source.index);
            let known = self
                .ways
                .get(&key)
                .map_or(promotion.end_of(key.1), |it| it.offset);
            check_unchanged(context, &pair, known..old_end, new_end).await?;
            if !self.checked.contains(&key) {
                let checkpoint = situation.state.checkpoints.get(&key);
                check_prefix(context, &pair, known, checkpoint).await?;
                self.checked.insert(key);
            }
            if new_end > known {
                let way = self.way_at(key, old_end).await?;
                let reader = Reader::new(context, pair.target.clone(), old_end..new_end);
                transfers.push(Transfer { pair, way, reader });
            }
        }
        while !transfers.is_empty() {
            let mut part = transfers.split_off(transfers.len().saturating_sub(PARTITIONS_AT_ONCE));
            let result = self.transfer(&mut part).await;
            lag += part
                .iter()
                .map(|it| it.reader.end - it.way.offset)
                .sum::<i64>();
            self.save(
                part.iter()
                    .map(|it| ((copy.id, it.pair.source.index), it.way)),
            )
            .await?;
            result?;
        }
        Ok(lag)
    }

    /// Returns a partition's producer. A new one is stored before it sends anything.
    async fn way_at(&mut self, key: (Uuid, i32), offset: i64) -> Result<WayBack, Failure> {
        if let Some(way) = self.ways.get(&key).filter(|it| it.producer_id >= 0) {
            return Ok(WayBack { offset, ..*way });
        }
        let Some((producer_id, producer_epoch)) = self.clusters.source.init_producer_id().await?
        else {
            let message = "the mirror's user needs Write on the source's topics, and before Kafka \
                           2.8 IdempotentWrite; remove any ACL that stops their producers";
            return Err(Failure::failed(message));
        };
        let way = WayBack {
            offset,
            producer_id,
            producer_epoch,
            first_offset: offset,
        };
        self.save([(key, way)].into_iter()).await?;
        Ok(way)
    }

    async fn save(
        &mut self,
        ways: impl Iterator<Item = ((Uuid, i32), WayBack)> + Clone,
    ) -> Result<(), Failure> {
        let changes = ways
            .clone()
            .map(|((id, index), way)| Change::set(Key::WayBack(id, index), &way));
        state::write(&mut self.clusters.target, &Vec::from_iter(changes)).await?;
        self.ways.extend(ways);
        Ok(())
    }

    /// Sends one batch of each partition at a time, until a checkpoint is due.
    async fn transfer(&mut self, transfers: &mut [Transfer<'a>]) -> Result<(), Failure> {
        let context = self.clusters.context;
        let until = context.now() + context.timing.checkpoint;
        loop {
            let (mut items, mut sent) = (Vec::new(), Vec::new());
            for transfer in transfers
                .iter_mut()
                .filter(|it| it.way.offset < it.reader.end)
            {
                let gap = || format!("offset {} is deleted or compacted", transfer.way.offset);
                let batch = transfer.reader.next().await?.ok_or_else(gap);
                let prepared = batch.and_then(|it| Ok((prepare(&it, &transfer.way)?, it.end())));
                let (bytes, end) = prepared.map_err(|why| {
                    let index = transfer.pair.source.index;
                    Failure::failed(format!("in partition {index}, {why}. {ALTERNATIVE}"))
                })?;
                items.push((transfer.pair.source.clone(), bytes));
                sent.push((transfer, end));
            }
            let (bytes, mut outcome) = (items.iter().map(|it| it.1.len()).sum(), Ok(()));
            for ((transfer, end), result) in sent.into_iter().zip(produce(&context, &items).await) {
                let offsets = end - transfer.way.offset;
                let result = result.and_then(|offset| transfer.on_produced(offset, end));
                self.snapshot.offsets_copied += result.as_ref().map_or(0, |()| offsets as u64);
                outcome = outcome.and(result);
            }
            outcome?;
            self.snapshot.bytes_copied += bytes as u64;
            if let Some(rate) = self.options.rate {
                context.sleep(time_for(bytes, rate)).await;
            }
            if items.is_empty() || context.now() >= until {
                return Ok(());
            }
        }
    }
}

impl Transfer<'_> {
    fn on_produced(&mut self, offset: Option<i64>, end: i64) -> Result<(), Failure> {
        let (route, expected) = (&self.pair.source, self.way.offset);
        match offset {
            Some(offset) if offset == expected => {
                self.way.offset = end;
                Ok(())
            }
            Some(offset) => Err(Failure::failed(format!(
                "{route} has stored the batch of offset {expected} at {offset}, so another \
                 producer writes to it"
            ))),
            None => {
                self.way.producer_id = -1;
                Err(Failure::try_again(format!(
                    "{route} has forgotten the mirror's producer id"
                )))
            }
        }
    }
}

/// Checks that the source has only the target's records beyond those known to be equal.
async fn check_unchanged(
    context: Context<'_>,
    pair: &Pair,
    unknown: std::ops::Range<i64>,
    target_end: i64,
) -> Result<(), Failure> {
    let (route, known, end) = (&pair.source, unknown.start, unknown.end);
    if end < known {
        return Err(Failure::failed(format!(
            "{route} was truncated from offset {known} to {end}"
        )));
    }
    if end > target_end || compare_range(context, pair, unknown).await?.equal < (end - known) as u64
    {
        return Err(Failure::failed(format!(
            "{route} has records from offset {known} on that are not the promoted topic's. \
             {ALTERNATIVE}"
        )));
    }
    Ok(())
}
