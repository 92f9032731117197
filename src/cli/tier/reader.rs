//! Reads a partition from the bucket, one object at a time, and verifies every chunk.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;

use super::catalog::{Catalog, OBJECT_BYTES_MAX, StoredPartition};
use crate::Failure;
use thalweg_client::nonblocking::batches::Batch;
use thalweg_log::Aborted;
use thalweg_tier::{Chunk, Footer, FooterError, Object, Span};

/// The cause of a missing range that the listing shows already.
pub(super) const UNCOVERED: &str = "no object has them";

/// A part of a partition. Offsets between two items never had a record.
pub(super) enum Item {
    Batch(Batch),
    /// Offsets whose records cannot be read, and why.
    Missing(Range<i64>, String),
}

/// Yields the items of a partition in the order of their offsets.
pub(super) struct Reader<'a> {
    catalog: &'a Catalog,
    partition: &'a StoredPartition,
    /// The spans that are not yet read.
    spans: &'a [Span],
    /// Items that end at or below this offset are left out.
    from: i64,
    /// The end of the last span that was read.
    position: i64,
    object: Option<OpenObject>,
    items: VecDeque<Item>,
}

/// An object whose footer is intact.
struct OpenObject {
    span: Span,
    bytes: Bytes,
    footer: Footer,
    /// The number of chunks and of gaps that have been turned into items.
    chunks_read: usize,
    gaps_read: usize,
}

impl<'a> Reader<'a> {
    pub fn new(catalog: &'a Catalog, partition: &'a StoredPartition, from: i64) -> Self {
        let from = from.max(partition.start);
        let skipped = partition.spans.partition_point(|span| span.end.0 <= from);
        Self {
            catalog,
            partition,
            spans: &partition.spans[skipped..],
            from,
            position: (partition.spans[..skipped].last()).map_or(partition.start, |it| it.end.0),
            object: None,
            items: VecDeque::new(),
        }
    }

    /// Returns the next item, or `None` at the end of the partition.
    ///
    /// # Errors
    /// The store has failed, or an object has an unknown version.
    pub fn next(&mut self) -> Result<Option<Item>, Failure> {
        loop {
            match self.items.pop_front() {
                Some(Item::Batch(batch)) if batch.end() <= self.from => {}
                Some(Item::Missing(range, _)) if range.is_empty() || range.end <= self.from => {}
                Some(item) => return Ok(Some(item)),
                None if self.read_chunk() => {}
                None => match self.spans.split_off_first() {
                    Some(span) => self.open(*span)?,
                    None => return Ok(None),
                },
            }
        }
    }

    /// Returns the aborted transaction that the batch just returned belongs to. Without one, its
    /// transaction has committed, because only offsets below the last stable one are uploaded.
    pub fn abort_of(&self, batch: &Batch) -> Option<Aborted> {
        let mut aborted = self.object.as_ref()?.footer.aborted.iter().copied();
        aborted.find(|it| {
            it.producer == batch.header.producer_id
                && (it.first.0..it.last.0).contains(&batch.end().saturating_sub(1))
        })
    }

    fn open(&mut self, span: Span) -> Result<(), Failure> {
        let uncovered = std::mem::replace(&mut self.position, span.end.0)..span.first.0;
        self.items
            .push_back(Item::Missing(uncovered, UNCOVERED.to_owned()));
        let key = Object::Data(span.object).key(&self.partition.prefix);
        self.object = None;
        let mut opened = self.fetch(span, &key)?;
        // The damage may have happened on the way.
        if !opened.as_ref().is_ok_and(OpenObject::is_intact) {
            drop(opened);
            opened = self.fetch(span, &key)?;
        }
        match opened {
            Ok(object) => self.object = Some(object),
            Err(why) => {
                let why = format!("the object {key} cannot be used: {why}");
                (self.items).push_back(Item::Missing(span.first.0..span.end.0, why));
            }
        }
        Ok(())
    }

    /// Returns an object, or what is wrong with it.
    fn fetch(&self, span: Span, key: &str) -> Result<Result<OpenObject, String>, Failure> {
        let size = u64::from(span.object.bytes);
        if span.object.bytes > OBJECT_BYTES_MAX {
            return Ok(Err("it is larger than any that a broker writes".to_owned()));
        }
        let Some(bytes) = self.catalog.get(key, 0..size)? else {
            return Ok(Err("it was deleted after the listing".to_owned()));
        };
        match Footer::parse(&bytes, key, size) {
            Ok(footer) => Ok(Ok(OpenObject {
                span,
                bytes,
                footer,
                chunks_read: 0,
                gaps_read: 0,
            })),
            Err(error @ FooterError::Version(_)) => {
                Err(Failure::failed(format!("cannot read {key}: {error}")))
            }
            Err(error) => Ok(Err(error.to_string())),
        }
    }

    /// Queues the items of the open object's next chunk or gap. Returns false if none is left.
    fn read_chunk(&mut self) -> bool {
        let Some(object) = &mut self.object else {
            return false;
        };
        let chunk = object.footer.chunks.get(object.chunks_read).copied();
        let gap = object.footer.gaps.get(object.gaps_read);
        let gap = gap.filter(|gap| chunk.is_none_or(|it| gap.start < it.first));
        if let Some(gap) = gap {
            let why = "they were damaged on every replica before their upload";
            (self.items).push_back(object.missing(gap.start.0..gap.end.0, why));
            object.gaps_read += 1;
        } else if let Some(chunk) = chunk {
            self.items
                .extend(object.items_of(&chunk, self.partition.start));
            object.chunks_read += 1;
        } else {
            return false;
        }
        true
    }
}

impl OpenObject {
    /// Returns the bytes of a chunk, if they match its checksum.
    fn verified(&self, chunk: &Chunk) -> Option<Bytes> {
        let range = chunk.range().start as usize..chunk.range().end as usize;
        let bytes = self.bytes.get(range).filter(|it| chunk.is_intact(it))?;
        Some(self.bytes.slice_ref(bytes))
    }

    fn is_intact(&self) -> bool {
        (self.footer.chunks.iter()).all(|it| self.verified(it).is_some())
    }

    /// Returns what a chunk has of the offsets that this object decides.
    fn items_of(&self, chunk: &Chunk, log_start: i64) -> Vec<Item> {
        let (first, end) = (self.span.first.0, self.span.end.0);
        let damaged = || {
            let why = format!("their chunk of {} is damaged", self.footer.key);
            vec![self.missing(chunk.first.0..chunk.end.0, &why)]
        };
        let Some(mut bytes) = self.verified(chunk) else {
            return damaged();
        };
        let mut items = Vec::new();
        while !bytes.is_empty() {
            let Some(Ok(batch)) = Batch::take(&mut bytes) else {
                return damaged();
            };
            // The log start may lie within a batch, and hides its first records.
            let starts_inside = batch.start() >= first || first == log_start;
            items.push(match starts_inside && batch.end() <= end {
                true => Item::Batch(batch),
                false => {
                    let why = "an object of a higher rank replaces a part of their batch";
                    self.missing(batch.start()..batch.end(), why)
                }
            });
        }
        items
    }

    /// Returns the item for the offsets in `range` that this object decides. It may be empty.
    fn missing(&self, range: Range<i64>, why: &str) -> Item {
        let decided = range.start.max(self.span.first.0)..range.end.min(self.span.end.0);
        Item::Missing(decided, why.to_owned())
    }
}
