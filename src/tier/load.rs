//! Rule 1: a new leader lists its partition before it reads, uploads or deletes an object.
//!
//! The listing counts only once the metadata is confirmed for a later time. This node then was
//! still the leader when the listing ended, so every later leader lists all that it has listed, and
//! gets a higher rank.
//!
//! Rule 6: a listing proves only what it shows. One that leaves a doubt is repeated until none is
//! left, and each adds to the objects that the leader knows. Only the first listing of a topic that
//! was tiered after its creation may be empty: no record moves before the metadata has noted it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use super::identity::Verdict;
use super::key::{Object, Rank, StartMarker, partition_prefix};
use super::listing::{Listing, Resolver};
use super::loaded::{Loaded, put_marker};
use super::store::{Kind, Purpose, Response, unexpected_output};
use super::tiering::{Context, Tiering, state_of};
use super::writes::Write;
use thalweg_base::{Ticks, is_planted};
use thalweg_cluster::{LoadedPartitions, Metadata, TierCommand};
use thalweg_journal::StreamId;
use thalweg_log::{Leadership, Offset, Partitions, TierId};
use thalweg_runtime::store::{StoreError, StoreOp, StoreOutput};

/// The most objects of one partition: 16 TiB. Listing them takes about 200 MiB for a moment.
const LISTED_MAX: usize = 1 << 20;

/// The progress of a partition's listing. Nothing changes its index meanwhile.
#[derive(Debug)]
pub(super) enum Load {
    Idle,
    /// The partition waits for its listing. It is listed earlier if a client waits for it.
    Queued {
        is_awaited: bool,
    },
    /// The listing is in flight, or the marker that follows an empty one.
    InFlight,
    /// The listing, which began at that time, waits for its confirmation.
    Listed(Box<Listing>, Ticks),
}

/// What the first load of a leadership has tried so far.
#[derive(Debug, Default)]
pub(super) struct Attempts {
    /// The objects of a listing that was repeated at once, because it left offsets uncovered.
    earlier: Option<Vec<Object>>,
    /// Whether a marker was stored, so that an empty listing is a wrong one.
    has_marker: bool,
}

/// The partitions that wait for a step of their load, each with the time since which it does.
#[derive(Debug, Default)]
pub(super) struct Loads {
    /// Those that a client waits for are in `queued` too.
    awaited: Queue,
    queued: Queue,
    /// Those whose last attempt has failed.
    retried: Queue,
    listed: Queue,
    /// Loaded partitions that the metadata is yet to note, by their topics.
    unnoted: BTreeMap<TierId, Vec<u32>>,
}

type Queue = VecDeque<(Leadership, Ticks)>;

/// A tiered partition in the metadata.
#[derive(Clone, Debug)]
pub(super) struct Place {
    pub topic: Arc<str>,
    pub partition: u32,
    /// See `Metadata::is_start_in_bucket`.
    pub is_start_in_bucket: bool,
}

impl Loads {
    pub fn awaits_confirmation(&self) -> bool {
        !self.listed.is_empty()
    }

    /// Requests that the metadata notes a loaded partition, if its moves wait for that.
    pub fn note(&mut self, id: TierId, loaded: &Loaded, metadata: &Metadata) {
        if awaits_note(metadata, id, loaded) {
            self.unnoted.entry(id).or_default().push(loaded.partition);
        }
    }

    /// Returns the commands for the calls of `note`.
    pub fn take_notes(&mut self, metadata: &Metadata) -> impl Iterator<Item = TierCommand> {
        let identity = metadata.tiers().identity;
        let unnoted = std::mem::take(&mut self.unnoted).into_iter();
        unnoted.filter_map(move |(id, partitions)| {
            Some(TierCommand::NoteLoaded(LoadedPartitions {
                identity: identity?,
                id,
                partitions,
            }))
        })
    }
}

impl Tiering {
    /// Queues the first load of a validated partition, unless that has begun.
    pub(super) fn request_load(&mut self, stream: StreamId, is_awaited: bool, now: Ticks) {
        if self.partitions[&stream].loaded.is_none() {
            self.request_listing(stream, is_awaited, now);
        }
    }

    /// Queues a listing of a validated partition, unless one has begun.
    pub(super) fn request_listing(&mut self, stream: StreamId, is_awaited: bool, now: Ticks) {
        let partition = state_of(&mut self.partitions, stream);
        let entry = (partition.leadership, now);
        match partition.load {
            Load::Idle => self.loads.queued.push_back(entry),
            Load::Queued { is_awaited: false } if is_awaited => {}
            _ => return,
        }
        self.loads.awaited.extend(is_awaited.then_some(entry));
        partition.load = Load::Queued { is_awaited };
        self.wake();
    }

    pub(super) fn advance_loads(&mut self, context: &mut Context<'_>) {
        self.list_queued(|it| &mut it.awaited, false, context);
        self.list_queued(|it| &mut it.queued, false, context);
        self.list_queued(|it| &mut it.retried, true, context);
        while let Some(&(leadership, listed_at)) = self.loads.listed.front() {
            let is_confirmed =
                listed_at < self.confirmed_at || is_planted("a listing counts unconfirmed");
            if self.is_current(leadership, context.log)
                && !self.continue_listed(leadership, (listed_at, is_confirmed), context)
            {
                break;
            }
            self.loads.listed.pop_front();
        }
    }

    fn list_queued(
        &mut self,
        queue: fn(&mut Loads) -> &mut Queue,
        is_retry: bool,
        context: &mut Context<'_>,
    ) {
        while let Some(&(leadership, since)) = queue(&mut self.loads).front() {
            let is_queued = self.is_current(leadership, context.log)
                && matches!(
                    self.partitions[&leadership.stream].load,
                    Load::Queued { .. }
                );
            if is_queued {
                if !self.identity.is_verified_since(since)
                    || !self.store.may_start(Kind::List.lane(is_retry), context.now)
                {
                    break;
                }
                self.list(leadership, is_retry, context);
            }
            queue(&mut self.loads).pop_front();
        }
    }

    fn list(&mut self, leadership: Leadership, is_retry: bool, context: &Context<'_>) {
        let partition = state_of(&mut self.partitions, leadership.stream);
        let loaded = partition.loaded.as_deref();
        // The partitions of a topic change before the metadata does, and a deletion will change the
        // index. The next reader or tick requests the listing again.
        let place = find_partition(context.metadata, leadership);
        let Some(place) = place.filter(|_| loaded.is_none_or(|it| it.deletion.is_none())) else {
            return self.end_load(leadership.stream);
        };
        let earlier = || partition.attempts.earlier.clone().unwrap_or_default();
        let resolver = Resolver {
            leadership,
            local_start: partition.local_start,
            known: loaded.map_or_else(earlier, |it| it.index.deciding_objects()),
            rank: loaded.map(|it| it.rank),
            place,
        };
        partition.load = Load::InFlight;
        let op = StoreOp::List {
            prefix: partition_prefix(leadership.id, resolver.place.partition),
            count_max: LISTED_MAX + 1,
        };
        let has_marker = partition.attempts.has_marker;
        let parse = move |output| {
            let StoreOutput::Listing(keys) = output else {
                return Err(unexpected_output());
            };
            if keys.len() > LISTED_MAX {
                let message = format!("there are more than {LISTED_MAX} objects");
                return Err(StoreError::Failed(message));
            }
            let listing = resolver.resolve(&keys);
            if has_marker && listing.is_empty {
                let message = "the listing lacks an object that was just stored";
                return Err(StoreError::Failed(message.to_owned()));
            }
            Ok(Response::Partition(Box::new(listing)))
        };
        let purpose = (Purpose::List(leadership), is_retry);
        self.store.start_parsed(purpose, op, context.now, parse);
    }

    pub(super) fn on_listed(
        &mut self,
        leadership: Leadership,
        response: Option<(Response, Ticks)>,
        log: &mut Partitions,
        now: Ticks,
    ) {
        if !self.is_current(leadership, log) {
            return;
        }
        let partition = state_of(&mut self.partitions, leadership.stream);
        let Some((Response::Partition(listing), started)) = response else {
            return self.retry_load(leadership, now);
        };
        // One wrong listing should not cost the consumers an error.
        let is_first = partition.loaded.is_none() && partition.attempts.earlier.is_none();
        if is_first && listing.uncovered > 0 {
            partition.attempts.earlier = Some(listing.index.deciding_objects());
            return self.list_again(leadership.stream, now);
        }
        partition.load = Load::Listed(listing, started);
        self.loads.listed.push_back((leadership, now));
    }

    fn list_again(&mut self, stream: StreamId, now: Ticks) {
        state_of(&mut self.partitions, stream).load = Load::Idle;
        self.request_listing(stream, true, now);
    }

    /// Repeats a first load that has failed. A loaded partition works on until the next tick.
    fn retry_load(&mut self, leadership: Leadership, now: Ticks) {
        let partition = state_of(&mut self.partitions, leadership.stream);
        if partition.loaded.is_some() {
            return self.end_load(leadership.stream);
        }
        partition.load = Load::Queued { is_awaited: true };
        self.loads.retried.push_back((leadership, now));
    }

    /// Resumes the work that has waited for the partition's listing.
    fn end_load(&mut self, stream: StreamId) {
        let partition = state_of(&mut self.partitions, stream);
        partition.load = Load::Idle;
        if partition.loaded.is_some() {
            self.resume_writes(stream);
        }
    }

    /// Continues a load whose listing has ended at `listed_at`. Returns false if it must wait.
    fn continue_listed(
        &mut self,
        leadership: Leadership,
        (listed_at, is_confirmed): (Ticks, bool),
        context: &mut Context<'_>,
    ) -> bool {
        let (stream, now) = (leadership.stream, context.now);
        let Load::Listed(listing, started) = &self.partitions[&stream].load else {
            unreachable!("{leadership:?} is queued without a listing");
        };
        match self.identity.verdict(*started..listed_at) {
            Verdict::Own if is_confirmed => {}
            Verdict::Own | Verdict::Pending => return false,
            Verdict::Other => {
                self.retry_load(leadership, now);
                return true;
            }
        }
        // Without a marker, the records that were deleted before the topic was tiered would count
        // as missing.
        let place = &listing.place;
        let may_infer = !place.is_start_in_bucket || is_planted("every empty listing is believed");
        let is_new = listing.is_empty && self.partitions[&stream].loaded.is_none();
        if is_new && may_infer && !self.settings.is_read_only && !is_planted("no first marker") {
            let marker = StartMarker {
                end: listing.index.end(),
                rank: Rank::INFERRED,
            };
            let prefix = partition_prefix(leadership.id, place.partition);
            let op = put_marker(&place.topic, &prefix, marker);
            let is_retry = self.partitions[&stream].has_failed_marker;
            if !self.may_write(Kind::Marker.lane(is_retry), now) {
                return false;
            }
            let purpose = Purpose::Put(Write::FirstMarker(leadership));
            self.store.start((purpose, is_retry), op, now);
            state_of(&mut self.partitions, stream).load = Load::InFlight;
        } else {
            self.accept_listing(leadership, context);
        }
        true
    }

    fn accept_listing(&mut self, leadership: Leadership, context: &mut Context<'_>) {
        let (stream, now) = (leadership.stream, context.now);
        let partition = state_of(&mut self.partitions, stream);
        let Load::Listed(listing, _) = std::mem::replace(&mut partition.load, Load::Idle) else {
            unreachable!("{leadership:?} has no listing");
        };
        partition.attempts = Attempts::default();
        let new = || Box::new(Loaded::new(leadership, &listing.place, now));
        let loaded = partition.loaded.get_or_insert_with(new);
        let facts = context.log.facts(context.journal, stream);
        let noted_start = (context.metadata).noted_start(leadership.id, loaded.partition);
        loaded.apply(
            *listing,
            noted_start,
            facts.map_or(Offset(0), |it| it.end),
            now,
        );
        let start = loaded.index.start();
        (context.log).set_log_start(context.journal, &leadership, start);
        self.wake_readers(stream, context.log);
        self.queue_comparison(leadership);
        self.resume_writes(stream);
    }

    pub(super) fn on_first_marker_stored(
        &mut self,
        leadership: Leadership,
        is_stored: bool,
        log: &mut Partitions,
        now: Ticks,
    ) {
        if !self.is_current(leadership, log) {
            return;
        }
        let partition = state_of(&mut self.partitions, leadership.stream);
        partition.has_failed_marker = !is_stored;
        partition.attempts.has_marker = is_stored;
        match is_stored {
            true => self.list_again(leadership.stream, now),
            false => self.retry_load(leadership, now),
        }
    }
}

/// Returns whether the partition's records stay local until the metadata has noted its load. A
/// later leader would otherwise take an empty listing for its first one.
pub(super) fn awaits_note(metadata: &Metadata, id: TierId, loaded: &Loaded) -> bool {
    !metadata.is_start_in_bucket(id, loaded.partition)
}

pub(super) fn find_partition(metadata: &Metadata, leadership: Leadership) -> Option<Place> {
    let (topic, stream) = (metadata.tiered_topic(leadership.id)?, leadership.stream);
    let mut first = 0;
    for streams in topic.stream_ranges() {
        if streams.contains(&stream) {
            let partition = first + (stream.0 - streams.start.0) as u32;
            return Some(Place {
                topic: topic.name.clone(),
                partition,
                is_start_in_bucket: metadata.is_start_in_bucket(leadership.id, partition),
            });
        }
        first += (streams.end.0 - streams.start.0) as u32;
    }
    None
}
