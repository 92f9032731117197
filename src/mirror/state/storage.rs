//! Creates, reads and writes the state topic.

use bytes::Bytes;
use uuid::Uuid;

use super::{CHECKPOINT_PARTITION, Change, Key, Parts, STATE_TOPIC, State, json};
use crate::batches::Reader;
use crate::checkpoint::Checkpoint;
use crate::configs::{Configs, NewTopic, create_topics};
use crate::partitions::{Appended, Bound, append_to_leaders, offset_of};
use crate::routing::{Client, Route};
use crate::tasks::{Context, about};
use thalweg_base::Span;
use thalweg_base::failure::Failure;
use thalweg_wire::batch::{BatchBuilder, NewRecord};
use thalweg_wire::mirror::MirrorAppend;

/// The size at which a batch of state records is closed.
const BATCH_BYTES: usize = 512 << 10;
/// How often a write follows the appends of other writers before it fails.
const WRITE_ATTEMPTS: usize = 20;
/// The pause after which a reader starts over, because it may have missed a tombstone.
const RELOAD_AFTER: Span = Span::seconds(3600);

impl State {
    /// Reads the whole state of a cluster. It is empty if no mirror has ever run.
    pub async fn read(client: &mut Client<'_>, parts: Parts) -> Result<Self, Failure> {
        let mut state = Self::default();
        state.update(client, parts).await?;
        Ok(state)
    }

    /// Reads the changes since the last call.
    pub async fn update(&mut self, client: &mut Client<'_>, parts: Parts) -> Result<(), Failure> {
        let (context, topology) = (client.context, client.topology_of(&[STATE_TOPIC]).await?);
        if !topology.topics.contains_key(STATE_TOPIC) {
            *self = Self::default();
            return Ok(());
        }
        let id = topology.topic(STATE_TOPIC)?.id;
        if self.topic_id != id || context.now().since(self.loaded_at) > RELOAD_AFTER {
            *self = Self::default();
        }
        (self.topic_id, self.loaded_at) = (id, context.now());
        for index in 0..=i32::from(parts == Parts::All) {
            let route = topology.route(STATE_TOPIC, index)?;
            let read = async {
                let end = offset_of(&context, &route, Bound::HighWatermark).await?;
                self.read_until(context, &route, end, |_| {}).await
            };
            read.await.inspect_err(|_| client.switch_broker())?;
        }
        Ok(())
    }

    /// Applies the records of a partition up to at least `end`, and passes their keys to `on_key`.
    async fn read_until(
        &mut self,
        context: Context<'_>,
        route: &Route,
        mut end: i64,
        mut on_key: impl FnMut(&Key),
    ) -> Result<(), Failure> {
        let index = route.index as usize;
        loop {
            let mut reader = Reader::new(context, route.clone(), self.offsets[index]..end);
            while let Some(batch) = reader.next().await? {
                for record in batch.records().ok_or_else(|| unreadable(batch.start()))? {
                    // A key of a later release is skipped.
                    let key = record.key.and_then(|it| serde_json::from_slice(&it).ok());
                    key.iter().for_each(&mut on_key);
                    let applied = key.map_or(Ok(()), |it| self.apply(it, record.value.as_deref()));
                    applied.map_err(|_| unreadable(record.offset))?;
                }
                self.offsets[index] = batch.end();
            }
            // Compaction may have removed a value in favour of one that was written meanwhile.
            let has_skipped = reader.has_skipped;
            self.offsets[index] = self.offsets[index].max(end);
            if !has_skipped {
                return Ok(());
            }
            end = offset_of(&context, route, Bound::HighWatermark).await?;
        }
    }

    /// Stores changes that were derived from this state, and applies them here. It fails if another
    /// process has changed one of their keys since this state was read.
    pub async fn write(
        &mut self,
        client: &mut Client<'_>,
        changes: Vec<Change>,
    ) -> Result<(), Failure> {
        assert!(
            changes.iter().all(|it| it.partition() == 0),
            "checkpoints are stored by `save`"
        );
        let append = async |context: Context<'_>, route: &Route, rest: &mut Vec<Change>| {
            self.write_batch(context, route, rest).await
        };
        in_batches(client, 0, changes, append).await
    }

    /// Appends the first changes directly after the records that were read, and removes them.
    async fn write_batch(
        &mut self,
        context: Context<'_>,
        route: &Route,
        changes: &mut Vec<Change>,
    ) -> Result<(), Failure> {
        let (batch, count) = first_batch(changes, context.net.wall_ms());
        let mut is_outdated = route.topic_id != self.topic_id;
        for _ in 0..WRITE_ATTEMPTS {
            if is_outdated {
                break;
            }
            match append_at(&context, route, self.offsets[0], &batch).await? {
                Ok(end) => {
                    for Change { key, value } in changes.drain(..count) {
                        let applied = self.apply(key, value.as_deref());
                        applied.expect("a value has the type of its key");
                    }
                    self.offsets[0] = end;
                    return Ok(());
                }
                // The state topic has lost records, so it must be read again.
                Err(end) if end < self.offsets[0] => {
                    (self.topic_id, is_outdated) = (Uuid::nil(), true)
                }
                Err(end) => {
                    let on_key = |key: &Key| is_outdated |= changes.iter().any(|it| it.key == *key);
                    self.read_until(context, route, end, on_key).await?;
                }
            }
        }
        Err(Failure::try_again("another process has changed it"))
    }

    /// Stores the changes of `run`, but no checkpoint in place of one with a newer leader epoch.
    /// A mirror that was suspended or cut off would otherwise remove the proof for the batches that
    /// its successor has copied. This state serves only to read the checkpoints of others.
    pub async fn save(
        &mut self,
        client: &mut Client<'_>,
        changes: &[Change],
    ) -> Result<(), Failure> {
        let is_checkpoint = |it: &Change| it.partition() == CHECKPOINT_PARTITION;
        let (checkpoints, others): (_, Vec<_>) = changes.iter().cloned().partition(is_checkpoint);
        let append = async |context: Context<'_>, route: &Route, rest: &mut Vec<Change>| {
            self.save_batch(context, route, rest).await
        };
        in_batches(client, CHECKPOINT_PARTITION, checkpoints, append).await?;
        write(client, &others).await
    }

    /// Appends the first checkpoints directly after those that were read, and removes them.
    async fn save_batch(
        &mut self,
        context: Context<'_>,
        route: &Route,
        changes: &mut Vec<Change>,
    ) -> Result<(), Failure> {
        let (index, topic_id) = (route.index as usize, route.topic_id);
        let mut end = offset_of(&context, route, Bound::HighWatermark).await?;
        for _ in 0..WRITE_ATTEMPTS {
            if topic_id != self.topic_id || end < self.offsets[index] {
                *self = Self {
                    topic_id,
                    ..Self::default()
                };
            }
            self.read_until(context, route, end, |_| {}).await?;
            changes.retain(|it| !self.has_newer_checkpoint(it));
            if changes.is_empty() {
                return Ok(());
            }
            let (batch, count) = first_batch(changes, context.net.wall_ms());
            match append_at(&context, route, self.offsets[index], &batch).await? {
                Ok(end) => {
                    self.offsets[index] = end;
                    changes.drain(..count);
                    return Ok(());
                }
                Err(actual) => end = actual,
            }
        }
        Err(Failure::try_again("other writers were faster"))
    }

    fn has_newer_checkpoint(&self, change: &Change) -> bool {
        let (Key::Checkpoint(id, index), Some(value)) = (&change.key, &change.value) else {
            return false;
        };
        self.checkpoints.get(&(*id, *index)).is_some_and(|stored| {
            serde_json::from_slice(value)
                .is_ok_and(|it: Checkpoint| it.leader_epoch < stored.leader_epoch)
        })
    }
}

fn unreadable(offset: i64) -> Failure {
    Failure::failed(format!(
        "offset {offset} of {STATE_TOPIC} is not readable; use the release of Thalweg that wrote it"
    ))
}

/// Returns the state topic, as it is created.
pub fn state_topic() -> NewTopic {
    let configs = [
        ("cleanup.policy", "compact"),
        ("flush.messages", "1"),
        ("message.timestamp.type", "CreateTime"),
        ("min.compaction.lag.ms", "0"),
        ("delete.retention.ms", "86400000"),
        // Every start reads the topic, so its recent records must be compacted soon.
        ("segment.ms", "60000"),
        ("segment.bytes", "16777216"),
    ];
    NewTopic {
        name: STATE_TOPIC.into(),
        partitions: CHECKPOINT_PARTITION + 1,
        configs: Configs::from_iter(configs.map(|(key, value)| (key.into(), value.into()))),
    }
}

/// Creates the state topic unless it exists.
pub async fn create(client: &mut Client<'_>) -> Result<(), Failure> {
    let topology = client.topology_of(&[STATE_TOPIC]).await?;
    if topology.topics.contains_key(STATE_TOPIC) {
        return topology.topic(STATE_TOPIC).map(drop);
    }
    create_topics(client, &[state_topic()], false)
        .await?
        .remove(0)
}

/// Stores changes whatever their keys had, in their order within each partition.
pub async fn write(client: &mut Client<'_>, changes: &[Change]) -> Result<(), Failure> {
    for index in [CHECKPOINT_PARTITION, 0] {
        let of_partition = changes.iter().filter(|it| it.partition() == index);
        in_batches(
            client,
            index,
            of_partition.cloned().collect(),
            append_at_end,
        )
        .await?;
    }
    Ok(())
}

/// Stores `changes` in one partition. Each call of `append` stores and removes the first of them.
async fn in_batches(
    client: &mut Client<'_>,
    index: i32,
    mut changes: Vec<Change>,
    mut append: impl AsyncFnMut(Context<'_>, &Route, &mut Vec<Change>) -> Result<(), Failure>,
) -> Result<(), Failure> {
    while !changes.is_empty() {
        let topology = client.topology_of(&[STATE_TOPIC]).await?;
        let route = topology.route(STATE_TOPIC, index);
        let appended = async { append(client.context, &route?, &mut changes).await }.await;
        let appended = appended.inspect_err(|_| client.switch_broker());
        appended.map_err(|it| about("storing the mirror's state", it))?;
    }
    Ok(())
}

/// Returns a batch with the first changes, and their number.
fn first_batch(changes: &[Change], timestamp: i64) -> (Bytes, usize) {
    let (mut batch, mut count) = (BatchBuilder::new(), 0);
    while let Some(change) = changes.get(count).filter(|_| batch.size() < BATCH_BYTES) {
        batch.push(NewRecord {
            timestamp,
            key: Some(&json(&change.key)),
            value: change.value.as_deref(),
            headers: &[],
        });
        count += 1;
    }
    (batch.build(), count)
}

/// Appends a batch if the log ends at `end`. Returns the new end, or else the actual one.
async fn append_at(
    context: &Context<'_>,
    route: &Route,
    end: i64,
    batch: &Bytes,
) -> Result<Result<i64, i64>, Failure> {
    let bytes = [&end.to_be_bytes()[..], &batch[8..]].concat().into();
    let append = [(route.clone(), (MirrorAppend::new(end, -1), bytes))];
    match append_to_leaders(context, &append).await.remove(0)? {
        Appended::To(end) => Ok(Ok(end)),
        Appended::Mismatch(actual) => Ok(Err(actual)),
        Appended::Refused(why) => Err(Failure::failed(why)),
    }
}

/// Appends the first changes wherever the log ends, and removes them.
async fn append_at_end(
    context: Context<'_>,
    route: &Route,
    changes: &mut Vec<Change>,
) -> Result<(), Failure> {
    let (batch, count) = first_batch(changes, context.net.wall_ms());
    changes.drain(..count);
    let mut end = offset_of(&context, route, Bound::HighWatermark).await?;
    for _ in 0..WRITE_ATTEMPTS {
        match append_at(&context, route, end, &batch).await? {
            Ok(_) => return Ok(()),
            Err(actual) => end = actual,
        }
    }
    Err(Failure::try_again("other writers were faster"))
}
