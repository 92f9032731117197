//! Rule 1: a new leader lists its partition before it reads, uploads or deletes an object.
//!
//! The listing counts only once the metadata is confirmed for a later time. This node then was
//! still the leader when the listing ended, so every later leader lists all that it has listed, and
//! gets a higher rank.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use super::format::Footer;
use super::index::RemoteIndex;
use super::key::{Object, Rank, StartMarker, partition_prefix};
use super::locate::{Part, Unreadable};
use super::store::{Kind, Purpose, Response, unexpected_output};
use super::tiering::{Context, Tiering, state_of};
use thalweg_base::{Ticks, is_planted};
use thalweg_cluster::Metadata;
use thalweg_journal::StreamId;
use thalweg_log::{Leadership, Offset, Partitions};
use thalweg_runtime::store::{ObjectBody, StoreError, StoreOp, StoreOutput};

/// The most objects of one partition: 16 TiB. Listing them takes about 200 MiB for a moment.
const LISTED_MAX: usize = 1 << 20;

/// The progress of a partition's load.
#[derive(Debug)]
pub(super) enum Load {
    /// The local start is 0, and nothing has been due yet.
    NotNeeded,
    /// The partition waits for its listing. It is listed earlier if a client waits for it.
    Queued {
        is_awaited: bool,
    },
    Listing,
    /// The listing waits for its confirmation, and then for `first_marker` if there is one.
    Listed {
        loaded: Box<Loaded>,
        first_marker: Option<StartMarker>,
    },
    Done(Box<Loaded>),
}

/// What a leader knows about its partition's objects.
#[derive(Debug)]
pub(super) struct Loaded {
    pub topic: Arc<str>,
    pub partition: u32,
    pub prefix: String,
    /// The rank of the objects that this leader writes.
    pub rank: Rank,
    pub index: RemoteIndex,
    /// The number of ranges that no object covers.
    pub uncovered: usize,
    /// The end of the objects that are built or uploaded, and not yet in `index`.
    pub built_end: Offset,
    /// The first offset that the journal could not read, and how many moves have found that.
    pub damage: Option<(Offset, u32)>,
    /// The marker that is being stored or committed.
    pub deletion: Option<StartMarker>,
    /// When retention has last deleted records.
    pub expired_at: Option<Ticks>,
    pub unreadable: BTreeMap<Part, Unreadable>,
    /// The missing range that was logged last, by its end, and when.
    pub logged_missing: Option<(Offset, Ticks)>,
}

/// The partitions that wait for a step of their load, each with the time since which it does.
#[derive(Debug, Default)]
pub(super) struct Loads {
    /// Those that a client waits for are in both queues.
    awaited: VecDeque<(Leadership, Ticks)>,
    queued: VecDeque<(Leadership, Ticks)>,
    listed: VecDeque<(Leadership, Ticks)>,
}

impl Loads {
    pub fn awaits_confirmation(&self) -> bool {
        !self.listed.is_empty()
    }
}

impl Loaded {
    /// Returns the request that stores a start marker.
    pub fn put_marker(&self, marker: StartMarker) -> StoreOp {
        let key = Object::Marker(marker).key(&self.prefix);
        let footer = Footer {
            topic: self.topic.to_string(),
            key: key.clone(),
            ..Footer::default()
        };
        let body = ObjectBody::new(move || vec![footer.encode()]);
        StoreOp::Put { key, body }
    }

    /// Applies a start marker of this leader, after the local start has reached its end.
    pub fn add_marker(&mut self, marker: StartMarker) {
        self.index.add_marker(marker);
        self.unreadable.retain(|part, _| part.0.end > marker.end);
        if self.uncovered > 0 {
            self.uncovered = self.index.uncovered().count();
        }
    }

    /// Resolves a listing. Returns also whether it had no object.
    fn resolve(
        (topic, partition): (Arc<str>, u32),
        leadership: Leadership,
        local_start: Offset,
        listing: &[(String, u64)],
    ) -> (Box<Self>, bool) {
        let parsed = listing.iter().filter_map(|it| Object::parse(&it.0, it.1));
        let matching = parsed.filter(|it| (it.0, it.1) == (leadership.id, partition));
        let objects = Vec::from_iter(matching.map(|it| it.2));
        let listed = objects.iter().map(|it| it.rank().generation).max();
        let highest = listed.filter(|_| !is_planted("a new leader has the first generation"));
        let index = RemoteIndex::resolve(objects, local_start);
        let loaded = Self {
            topic,
            partition,
            prefix: partition_prefix(leadership.id, partition),
            rank: Rank {
                generation: highest.unwrap_or(0).saturating_add(1),
                epoch: leadership.epoch,
            },
            uncovered: index.uncovered().count(),
            index,
            built_end: local_start,
            damage: None,
            deletion: None,
            expired_at: None,
            unreadable: BTreeMap::new(),
            logged_missing: None,
        };
        (Box::new(loaded), listed.is_none())
    }
}

impl Tiering {
    /// Queues the load of a validated partition, unless that has begun.
    pub(super) fn request_load(&mut self, stream: StreamId, is_awaited: bool, now: Ticks) {
        let partition = state_of(&mut self.partitions, stream);
        let entry = (partition.leadership, now);
        match partition.load {
            Load::NotNeeded => self.loads.queued.push_back(entry),
            Load::Queued { is_awaited: false } if is_awaited => {}
            _ => return,
        }
        self.loads.awaited.extend(is_awaited.then_some(entry));
        partition.load = Load::Queued { is_awaited };
        self.wake();
    }

    pub(super) fn advance_loads(&mut self, context: &mut Context<'_>) {
        while let Some(&(leadership, since)) =
            (self.loads.awaited.front()).or(self.loads.queued.front())
        {
            let is_queued = self.is_current(leadership, context.log)
                && matches!(
                    self.partitions[&leadership.stream].load,
                    Load::Queued { .. }
                );
            if is_queued {
                if !self.identity.is_verified_since(since)
                    || !self.store.may_start(Kind::List, context.now)
                {
                    break;
                }
                self.list(leadership, context);
            }
            (self.loads.awaited.pop_front()).or_else(|| self.loads.queued.pop_front());
        }
        while let Some(&(leadership, listed_at)) = self.loads.listed.front() {
            let is_confirmed =
                listed_at < self.confirmed_at || is_planted("a listing counts unconfirmed");
            if self.is_current(leadership, context.log)
                && !(is_confirmed && self.accept_listing(leadership, context))
            {
                break;
            }
            self.loads.listed.pop_front();
        }
    }

    fn list(&mut self, leadership: Leadership, context: &Context<'_>) {
        let partition = state_of(&mut self.partitions, leadership.stream);
        // The partitions of a topic change before the metadata does. The next reader or tick
        // requests the load again.
        let Some(place) = find_partition(context.metadata, leadership) else {
            partition.load = Load::NotNeeded;
            return;
        };
        partition.load = Load::Listing;
        let local_start = partition.local_start;
        let op = StoreOp::List {
            prefix: partition_prefix(leadership.id, place.1),
            count_max: LISTED_MAX + 1,
        };
        let parse = move |output| match output {
            StoreOutput::Listing(listing) if listing.len() <= LISTED_MAX => {
                let (loaded, is_empty) = Loaded::resolve(place, leadership, local_start, &listing);
                Ok(Response::Partition(loaded, is_empty))
            }
            StoreOutput::Listing(_) => Err(StoreError::Failed(format!(
                "{}-{} has more than {LISTED_MAX} objects",
                place.0, place.1
            ))),
            _ => Err(unexpected_output()),
        };
        (self.store).start_parsed(Purpose::List(leadership), op, context.now, parse);
    }

    pub(super) fn on_listed(
        &mut self,
        leadership: Leadership,
        response: Option<Response>,
        log: &mut Partitions,
        now: Ticks,
    ) {
        if !self.is_current(leadership, log) {
            return;
        }
        let partition = state_of(&mut self.partitions, leadership.stream);
        let Some(Response::Partition(loaded, is_empty)) = response else {
            return self.load_again(leadership, now);
        };
        // Without a marker, the records that were deleted before the topic was tiered would count
        // as missing.
        let (end, rank) = (partition.local_start, loaded.rank);
        let needs_marker = is_empty && end > Offset(0) && !is_planted("no first marker");
        partition.load = Load::Listed {
            loaded,
            first_marker: needs_marker.then_some(StartMarker { end, rank }),
        };
        self.loads.listed.push_back((leadership, now));
    }

    fn load_again(&mut self, leadership: Leadership, now: Ticks) {
        state_of(&mut self.partitions, leadership.stream).load = Load::NotNeeded;
        self.request_load(leadership.stream, false, now);
    }

    /// Continues a load whose listing is confirmed. Returns false if it must wait for the store.
    fn accept_listing(&mut self, leadership: Leadership, context: &mut Context<'_>) -> bool {
        let partition = state_of(&mut self.partitions, leadership.stream);
        match std::mem::replace(&mut partition.load, Load::Listing) {
            Load::Listed {
                loaded,
                first_marker: None,
            } => {
                let start = loaded.index.start();
                partition.load = Load::Done(loaded);
                (context.log).set_log_start(context.journal, &leadership, start);
                self.wake_readers(leadership.stream, context.log);
                self.queue_move(leadership.stream);
                self.deletions.queue(leadership.stream);
                true
            }
            load => {
                let may_start = self.store.may_start(Kind::Marker, context.now);
                if let Load::Listed {
                    loaded,
                    first_marker: Some(marker),
                } = &load
                    && may_start
                {
                    let op = loaded.put_marker(*marker);
                    (self.store).start(Purpose::FirstMarker(leadership), op, context.now);
                }
                partition.load = load;
                may_start
            }
        }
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
        match &mut state_of(&mut self.partitions, leadership.stream).load {
            Load::Listed {
                loaded,
                first_marker,
            } if is_stored => {
                loaded.add_marker(first_marker.take().expect("it was being stored"));
                // The listing is confirmed already.
                self.loads.listed.push_front((leadership, Ticks(0)));
            }
            _ => self.load_again(leadership, now),
        }
    }
}

/// Returns the topic and the index of a tiered partition.
fn find_partition(metadata: &Metadata, leadership: Leadership) -> Option<(Arc<str>, u32)> {
    let (topic, stream) = (metadata.tiered_topic(leadership.id)?, leadership.stream);
    let mut first = 0;
    for streams in topic.stream_ranges() {
        if streams.contains(&stream) {
            return Some((
                topic.name.clone(),
                first + (stream.0 - streams.start.0) as u32,
            ));
        }
        first += (streams.end.0 - streams.start.0) as u32;
    }
    None
}
