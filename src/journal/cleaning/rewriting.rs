//! Rewriting: entries of one stream are read, transformed by the caller, and staged at the tail to
//! replace the originals. Only the caller interprets payloads.
//!
//! A range of adjacent parts is processed at a time, as in `merging`, so segments can be cleaned
//! between ranges, and the source segments remain for other streams. An entry may come back
//! smaller, or several as one hole. A crash at any point leaves a valid, partly rewritten stream.

use crate::entry::{Slice, StreamId};
use crate::files::next::Need;
use crate::index::catalog::Catalog;
use crate::index::parts::Part;
use crate::requests::{RewriteRequest, Rewriting};
use crate::write::writer::Writer;

use super::cleaner::{Cleaner, Context, SLICE_BYTES, UNWRITTEN_BYTES_MAX, weight};
use super::phase::{Job, Merge, MergeMode, Phase, Pipeline, RewriteState};

/// One rewrite covers at most half a segment, or a single part.
const RANGE_SHARE: u64 = 2;

impl Cleaner {
    /// Requests a rewrite. No other may be in progress.
    pub fn rewrite(&mut self, request: RewriteRequest) {
        debug_assert!(
            matches!(self.rewriting, RewriteState::Idle),
            "one at a time"
        );
        self.rewriting = RewriteState::Requested(request);
    }

    /// Polls the rewrite. Entries and the final result are returned only once.
    pub fn rewriting(&mut self) -> Rewriting {
        let is_gathered = matches!(self.phase, Phase::Staging(_) | Phase::Ending(_));
        match &mut self.rewriting {
            RewriteState::InProgress(flow)
                if is_gathered && !self.gathered.is_empty() && flow.may_take(SLICE_BYTES.0) =>
            {
                flow.awaits_caller = true;
                self.gathered_bytes = 0;
                if let Phase::Staging(cursor) = self.phase {
                    // Read ahead while the caller works.
                    self.phase = Phase::Scanning(cursor);
                }
                Rewriting::Entries(self.gathered.drain(..).collect())
            }
            RewriteState::Ended(end) => {
                let end = *end;
                self.rewriting = RewriteState::Idle;
                end.map_or(Rewriting::Aborted, Rewriting::Done)
            }
            RewriteState::Idle => Rewriting::Aborted,
            RewriteState::Requested(_) | RewriteState::InProgress(_) => Rewriting::InProgress,
        }
    }

    /// Accepts the caller's replacements for the last entries. They must cover the same indexes.
    pub fn rewritten(&mut self, slices: Vec<Slice>) {
        if let RewriteState::InProgress(flow) = &mut self.rewriting {
            flow.awaits_caller = false;
            flow.output_bytes += slices.iter().map(weight).sum::<u64>();
            flow.output.extend(slices);
        }
    }

    /// Stages the next portion of the rewritten entries.
    pub fn stage_rewritten(&mut self, writer: &mut Writer) {
        let RewriteState::InProgress(flow) = &mut self.rewriting else {
            return;
        };
        if flow.output.is_empty() {
            return;
        }
        if writer.files.is_disk_full() {
            // Yield to segment cleaning, which frees space.
            self.must_abort = true;
            return;
        }
        let (job, mut output) = (flow.job, std::mem::take(&mut flow.output));
        let staged = self.stage(job, &mut output, writer);
        if let RewriteState::InProgress(flow) = &mut self.rewriting {
            flow.output = output;
            flow.output_bytes -= staged;
        }
    }

    /// Returns whether the caller has returned all entries and they are all staged.
    pub fn is_rewrite_staged(&self) -> bool {
        let flow = match &self.rewriting {
            RewriteState::InProgress(flow) => flow,
            RewriteState::Idle | RewriteState::Requested(_) | RewriteState::Ended(_) => {
                return true;
            }
        };
        self.gathered.is_empty() && flow.is_done()
    }

    /// Returns whether the cleaner has work ready, so the next turn should run without waiting.
    pub fn wants_turn(&self, writer: &Writer) -> bool {
        let may_stage = || writer.admits_background(UNWRITTEN_BYTES_MAX.0, self.slice_in);
        let flow = match &self.rewriting {
            RewriteState::Idle => return matches!(self.phase, Phase::Scanning(_)),
            RewriteState::Ended(_) => return true,
            RewriteState::Requested(_) => None,
            RewriteState::InProgress(flow) if !flow.output.is_empty() && may_stage() => {
                return true;
            }
            RewriteState::InProgress(flow) => Some(flow),
        };
        match (self.phase, flow) {
            (Phase::Paging(_) | Phase::MergePaging(_) | Phase::Reading(_), _) => false,
            (Phase::Staging(_) | Phase::Ending(_), Some(flow)) => {
                if self.gathered.is_empty() {
                    flow.is_done()
                } else {
                    flow.may_take(SLICE_BYTES.0)
                }
            }
            (Phase::Staging(_) | Phase::Ending(_), None) => may_stage(),
            (Phase::Idle, _) => {
                let files = &writer.files;
                files.has_prepared(Need::Data) || files.is_disk_full()
            }
            (Phase::Splitting(_) | Phase::Merging(_) | Phase::Scanning(_), _) => true,
        }
    }

    /// Exempts `streams` from relocation until the next call, because they are about to be
    /// rewritten.
    pub fn set_exempt(&mut self, streams: Vec<StreamId>, catalog: &Catalog) {
        let known = streams.iter();
        let known = known.filter_map(|stream| catalog.streams.get(*stream));
        let parts = known.flat_map(|stream| &stream.parts);
        self.exempt_segments = parts.flat_map(Part::segments).collect();
        self.exempt = streams;
    }

    /// Starts the requested rewrite, if any.
    pub fn start_rewrite(&mut self, context: &mut Context<'_>) {
        let RewriteState::Requested(request) = self.rewriting else {
            return;
        };
        if context.writer.files.is_disk_full() {
            self.rewriting = RewriteState::Ended(None);
            return;
        }
        if !context.writer.files.has_prepared(Need::Data) {
            return;
        }
        match self.next_range(request, context.writer) {
            Some(merge) => {
                self.rewriting = RewriteState::InProgress(Pipeline::new(Job::Parts(merge)));
                self.merge(merge, context);
            }
            None => self.rewriting = RewriteState::Ended(Some(request.from)),
        }
    }

    /// Selects the next range of parts to rewrite.
    fn next_range(&self, request: RewriteRequest, writer: &Writer) -> Option<Merge> {
        let replay_from = writer.replay_from();
        let bytes_max = writer.settings.segment_bytes.0 / RANGE_SHARE;
        let stream = writer.catalog.streams.get(request.stream)?;
        let from = request.from.max(stream.first);
        let known = stream.parts.partition_point(|part| part.end <= from);
        let parts = &stream.parts[known..];
        let mut bytes = 0;
        let taken = parts.iter().take_while(|part| {
            let is_first = bytes == 0;
            bytes += part.bytes;
            let fits = is_first || bytes <= bytes_max;
            fits && part.end <= request.until && self.is_settled(part, replay_from)
        });
        Merge::of(request.stream, &parts[..taken.count()], MergeMode::Rewrite)
    }
}
