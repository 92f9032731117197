//! Rewriting: entries of one stream are read, made anew by the caller, and staged at the tail in
//! the place of what was read. The caller decides by payloads; here are numbers only.
//!
//! A stretch of neighbouring parts is taken at a time, in the way of `joining`: so segments can be
//! cleaned between two, and those that were left go on to be needed by others. An entry may come
//! back smaller, or several as one hole. What is staged is right whenever a crash comes: the stream
//! is then partly made anew.

use crate::journal::entry::{Slice, StreamId};
use crate::journal::files::next::Need;
use crate::journal::index::book::Book;
use crate::journal::index::parts::Part;
use crate::journal::requests::{RewriteRequest, Rewriting};
use crate::journal::write::writer::Writer;

use super::cleaner::{Cleaner, SLICE_BYTES, Tools, UNWRITTEN_BYTES_MAX, weight};
use super::phase::{Aim, Flow, Join, Load, Phase, Stage};

/// A stretch has at most half a segment, or one part.
const STRETCH_SHARE: u64 = 2;

impl Cleaner {
    /// Asks for a rewriting. There must be no other.
    pub fn rewrite(&mut self, request: RewriteRequest) {
        debug_assert!(matches!(self.rewriting, Stage::Idle), "one at a time");
        self.rewriting = Stage::Wanted(request);
    }

    /// How far it is; what is told once is not told again.
    pub fn rewriting(&mut self) -> Rewriting {
        let is_gathered = matches!(self.phase, Phase::Staging(_) | Phase::Ending(_));
        match &mut self.rewriting {
            Stage::UnderWay(flow)
                if is_gathered && !self.gathered.is_empty() && flow.may_take(SLICE_BYTES.0) =>
            {
                flow.is_away = true;
                self.gathered_bytes = 0;
                if let Phase::Staging(reached) = self.phase {
                    // The next ones are read meanwhile.
                    self.phase = Phase::Looking(reached);
                }
                Rewriting::Entries(self.gathered.drain(..).collect())
            }
            Stage::Ended(end) => {
                let end = *end;
                self.rewriting = Stage::Idle;
                end.map_or(Rewriting::GivenUp, Rewriting::Done)
            }
            Stage::Idle => Rewriting::GivenUp,
            Stage::Wanted(_) | Stage::UnderWay(_) => Rewriting::UnderWay,
        }
    }

    /// What the caller made of the entries that it got last: together they cover the same indexes.
    pub fn rewritten(&mut self, slices: Vec<Slice>) {
        if let Stage::UnderWay(flow) = &mut self.rewriting {
            flow.is_away = false;
            flow.anew_bytes += slices.iter().map(weight).sum::<u64>();
            flow.anew.extend(slices);
        }
    }

    /// Stages a slice of what came back.
    pub fn stage_anew(&mut self, writer: &mut Writer) {
        let Stage::UnderWay(flow) = &mut self.rewriting else {
            return;
        };
        if flow.anew.is_empty() {
            return;
        }
        if writer.files.is_short() {
            // Cleaning would make space, and waits for this to end.
            self.is_overtaken = true;
            return;
        }
        let (load, mut anew) = (flow.load, std::mem::take(&mut flow.anew));
        let staged = self.stage(load, &mut anew, writer);
        if let Stage::UnderWay(flow) = &mut self.rewriting {
            flow.anew = anew;
            flow.anew_bytes -= staged;
        }
    }

    /// True if the caller has given back all, and all of it is staged.
    pub fn is_made_anew(&self) -> bool {
        let flow = match &self.rewriting {
            Stage::UnderWay(flow) => flow,
            Stage::Idle | Stage::Wanted(_) | Stage::Ended(_) => return true,
        };
        self.gathered.is_empty() && flow.is_done()
    }

    /// True if the cleaner goes on in the next turn though nothing happens: it should come at once.
    pub fn wants_turn(&self, writer: &Writer) -> bool {
        let may_stage = || writer.spares_a_slice(UNWRITTEN_BYTES_MAX.0, self.slice_in);
        let flow = match &self.rewriting {
            Stage::Idle => return matches!(self.phase, Phase::Looking(_)),
            Stage::Ended(_) => return true,
            Stage::Wanted(_) => None,
            Stage::UnderWay(flow) if !flow.anew.is_empty() && may_stage() => return true,
            Stage::UnderWay(flow) => Some(flow),
        };
        match (self.phase, flow) {
            (Phase::Paging(_) | Phase::JoinPaging(_) | Phase::Reading(_), _) => false,
            (Phase::Staging(_) | Phase::Ending(_), Some(flow)) => match self.gathered.is_empty() {
                true => flow.is_done(),
                false => flow.may_take(SLICE_BYTES.0),
            },
            (Phase::Staging(_) | Phase::Ending(_), None) => may_stage(),
            (Phase::Rest, _) => {
                let files = &writer.files;
                files.has_prepared(Need::Data) || files.is_short()
            }
            (Phase::Splitting(_) | Phase::Joining(_) | Phase::Looking(_), _) => true,
        }
    }

    /// As in `Journal::spare`.
    pub fn spare(&mut self, streams: Vec<StreamId>, book: &Book) {
        let known = streams.iter();
        let known = known.filter_map(|stream| book.streams.get(*stream));
        let parts = known.flat_map(|stream| &stream.parts);
        self.spared_segments = parts.flat_map(Part::segments).collect();
        self.spared = streams;
    }

    /// Begins with the rewriting that is wanted, if one is.
    pub fn begin_rewriting(&mut self, tools: &mut Tools<'_>) {
        let Stage::Wanted(request) = self.rewriting else {
            return;
        };
        if tools.writer.files.is_short() {
            self.rewriting = Stage::Ended(None);
            return;
        }
        if !tools.writer.files.has_prepared(Need::Data) {
            return;
        }
        match self.stretch(request, tools.writer) {
            Some(join) => {
                self.rewriting = Stage::UnderWay(Flow::new(Load::Parts(join)));
                self.join(join, tools);
            }
            None => self.rewriting = Stage::Ended(Some(request.from)),
        }
    }

    /// The next parts to be taken together.
    fn stretch(&self, request: RewriteRequest, writer: &Writer) -> Option<Join> {
        let replay_from = writer.replay_from();
        let bytes_max = writer.settings.segment_bytes.0 / STRETCH_SHARE;
        let stream = writer.book.streams.get(request.stream)?;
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
        Join::of(request.stream, &parts[..taken.count()], Aim::Rewrite)
    }
}
