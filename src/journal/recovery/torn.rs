//! Distinguishing a torn tail from damage.
//!
//! An invalid write group is a torn tail only if no later group or superblock claims that it was
//! flushed. Then neither it nor anything after it was acknowledged, and the log is truncated there.
//! Otherwise it is kept and reported as damage, and later groups are served. The same holds for an
//! unreadable group, which may be intact. `Diagnosis` lists the cases.

use crate::entry::Sequence;
use crate::format::group::Header;

use super::scan::{Item, ScannedGroup};

/// The segment numbers that are skipped after a loss at the end of the log: see `returned`. Far
/// fewer segments follow the newest that is known, and the numbers suffice for 2,000 such losses.
pub(super) const SKIPPED: u32 = 1 << 20;

/// An item of a scan and the segment that it lies in.
#[derive(Clone, Debug)]
pub struct Found {
    pub segment: u32,
    pub item: Item,
}

/// A range of acknowledged groups that are wholly or partly unreadable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Loss {
    /// The scan item at which the loss was detected, or the number of items for a loss at the end.
    pub item: usize,
    pub first: Sequence,
    pub last: Sequence,
}

impl Loss {
    /// Returns the loss with its item number increased by `items`.
    pub fn shifted(self, items: usize) -> Self {
        let item = items + self.item;
        Self { item, ..self }
    }

    /// Returns whether the rows are lost too. If the loss was detected in the lost group itself,
    /// its table is intact.
    pub fn rows_unknown(&self, noticed_by: Option<Sequence>) -> bool {
        noticed_by != Some(self.first)
    }
}

/// The classification of a scan into retained log, losses and torn tail.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Verdict {
    /// The number of items that form the log. The rest is the torn tail.
    pub kept: usize,
    pub losses: Vec<Loss>,
    /// The last sequence of the log.
    pub last: Sequence,
    /// The last group known to be flushed. Later ones are intact but may not be durable.
    pub flushed: Sequence,
}

/// Facts about the log from the superblock and the segment table.
#[derive(Clone, Copy, Debug)]
pub struct LogBounds {
    /// The last sequence before the scanned items, if known.
    pub before: Option<Sequence>,
    /// The last flushed group according to the superblock.
    pub flushed: Sequence,
    /// Segments from this one on have never been freed.
    pub freed_below: u32,
    /// Whether the stop was clean, so that no group follows `flushed`.
    pub closed: bool,
}

/// The classification of missing or corrupt groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Diagnosis {
    /// The groups were acknowledged. They are reported as lost, and later ones are served.
    Lost,
    /// The groups were never acknowledged. The log ends before them.
    Torn,
    /// Only the first groups were acknowledged. They are reported as lost, and the log ends after
    /// them.
    LostThenTorn,
}

/// Classifies the missing groups `first..=last`, which a later group follows. Groups up to `claim`
/// were flushed and may have been acknowledged.
fn diagnose_missing(first: Sequence, last: Sequence, claim: Sequence) -> Diagnosis {
    match (claim >= first, claim >= last) {
        (_, true) => Diagnosis::Lost,
        (true, false) => Diagnosis::LostThenTorn,
        (false, false) => Diagnosis::Torn,
    }
}

/// Classifies a group with corrupt payloads. One directly after a loss is kept even if torn: its
/// replacement would reuse the lost sequence and hide the loss from the next recovery.
fn diagnose_corrupt(is_claimed: bool, follows_loss: bool) -> Diagnosis {
    match (is_claimed, follows_loss) {
        (true, _) | (false, true) => Diagnosis::Lost,
        (false, false) => Diagnosis::Torn,
    }
}

/// Determines where the log ends and which acknowledged groups are lost.
pub fn classify(items: &[Found], bounds: LogBounds) -> Verdict {
    let claims = claims(items, bounds.flushed);
    let mut verdict = Verdict {
        last: bounds.before.unwrap_or_default(),
        flushed: claims[0],
        ..Verdict::default()
    };
    let mut last_known = bounds.before;
    let mut torn_at = None;
    let mut unreadable = 0;
    for (number, found) in items.iter().enumerate() {
        let (sequence, last) = match &found.item {
            Item::Group(group) => (group.header.sequence, group.header.sequence),
            Item::Sorted(header) => (header.first, header.last),
            Item::Gap { unreadable: blocks } => {
                unreadable += blocks;
                continue;
            }
        };
        let group = found.item.group();
        let follows_unreadable = std::mem::take(&mut unreadable) > 0;
        let implied = group.map(|group| implied_claim(group, follows_unreadable));
        let claim = claims[number].max(implied.unwrap_or_default());
        if group.is_some_and(|group| follows_skip(&group.header)) {
            // The loss for which numbers were skipped must stay visible until it is checkpointed.
            last_known = Some(verdict.last);
        } else if may_be_freed(items, number, bounds.freed_below) && claim.0 + 1 >= sequence.0 {
            // Freed segments are not a loss. Only flushed segments are freed, so a missing one
            // without a flush claim was torn entirely.
            last_known = None;
        }
        let follows_loss = last_known.is_some_and(|last| sequence.0 > last.0 + 1);
        if follows_loss {
            torn_at = verdict.on_missing(items, number, sequence, claim);
        }
        if torn_at.is_none() && group.is_some_and(|group| !group.intact) {
            torn_at = verdict.on_corrupt(number, sequence, claim >= sequence, follows_loss);
        }
        if torn_at.is_some() {
            break;
        }
        verdict.last = last;
        last_known = Some(last);
    }
    verdict.kept = torn_at.unwrap_or(items.len());
    let may_be_more = torn_at.is_none() && !bounds.closed;
    verdict.check_end(bounds.flushed, if may_be_more { unreadable } else { 0 });
    verdict
}

/// Returns the flush claim implied by unreadable blocks in or before this group, which may have
/// been acknowledged.
fn implied_claim(group: &ScannedGroup, is_gap_refused: bool) -> Sequence {
    let sequence = group.header.sequence;
    match (group.unreadable, is_gap_refused) {
        (true, _) => sequence,
        (false, true) => Sequence(sequence.0 - 1),
        (false, false) => Sequence(0),
    }
}

/// Returns whether this group is the seal that follows skipped numbers. Only recovery starts a
/// segment without the checksum of a previous group.
fn follows_skip(header: &Header) -> bool {
    header.segment > SKIPPED && (header.at, header.rows, header.previous) == (0, 0, 0)
}

/// Returns whether segments are missing before this item and may have been freed. `sweep` frees
/// only segments below the replay start in the newest superblock. Numbers of unused or torn
/// segments leave no gap in sequences.
fn may_be_freed(items: &[Found], number: usize, freed_below: u32) -> bool {
    let before = number.checked_sub(1).map(|before| items[before].segment);
    before.is_some_and(|before| before + 1 < items[number].segment.min(freed_below))
}

impl Verdict {
    /// Handles groups missing before `item`, whose group is `sequence`. Returns the item at which
    /// to truncate, if any.
    fn on_missing(
        &mut self,
        items: &[Found],
        item: usize,
        sequence: Sequence,
        claim: Sequence,
    ) -> Option<usize> {
        let (first, last) = (Sequence(self.last.0 + 1), Sequence(sequence.0 - 1));
        let diagnosis = diagnose_missing(first, last, claim);
        if diagnosis == Diagnosis::Torn {
            return Some(gap_before(items, item));
        }
        let last = last.min(claim);
        self.losses.push(Loss { item, first, last });
        if diagnosis == Diagnosis::Lost {
            return None;
        }
        self.last = claim;
        Some(item)
    }

    /// Handles a group with corrupt payloads. Returns the item at which to truncate, if any.
    fn on_corrupt(
        &mut self,
        item: usize,
        sequence: Sequence,
        is_claimed: bool,
        follows_loss: bool,
    ) -> Option<usize> {
        if diagnose_corrupt(is_claimed, follows_loss) == Diagnosis::Torn {
            return Some(item);
        }
        self.losses.push(Loss {
            item,
            first: sequence,
            last: sequence,
        });
        None
    }

    /// Records a loss at the end: groups that the superblock claims, or that unreadable blocks may
    /// hide.
    fn check_end(&mut self, flushed: Sequence, unreadable: u64) {
        let flushed = flushed.max(Sequence(self.last.0 + unreadable));
        if flushed > self.last {
            self.losses.push(Loss {
                item: self.kept,
                first: Sequence(self.last.0 + 1),
                last: flushed,
            });
            self.last = flushed;
        }
    }
}

/// Returns, for each item and for the end, the highest sequence that it, a later item or the
/// superblock claims to be flushed.
fn claims(items: &[Found], flushed: Sequence) -> Vec<Sequence> {
    let mut claims = vec![flushed; items.len() + 1];
    for (number, found) in items.iter().enumerate().rev() {
        let claim = match &found.item {
            Item::Group(group) => group.header.flushed,
            Item::Sorted(header) => header.last,
            Item::Gap { .. } => flushed,
        };
        claims[number] = claims[number + 1].max(claim);
    }
    claims
}

/// Returns the number of the gap directly before an item, or else the item's own.
fn gap_before(items: &[Found], number: usize) -> usize {
    match number.checked_sub(1).map(|before| &items[before].item) {
        Some(Item::Gap { .. }) => number - 1,
        _ => number,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::group::VERSION;

    fn group(sequence: u64, flushed: u64, whole: bool) -> Found {
        group_in(1, sequence, flushed, whole)
    }

    fn group_in(segment: u32, sequence: u64, flushed: u64, whole: bool) -> Found {
        let header = Header {
            version: VERSION,
            incarnation: 1,
            sequence: Sequence(sequence),
            flushed: Sequence(flushed),
            segment,
            at: 0,
            session: 1,
            length: 4096,
            table_at: 64,
            rows: 0,
            previous: 0,
        };
        Found {
            segment,
            item: Item::Group(ScannedGroup {
                table: bytes::Bytes::new(),
                header,
                sum: 0,
                intact: whole,
                unreadable: false,
            }),
        }
    }

    fn gap() -> Found {
        Found {
            segment: 1,
            item: Item::Gap { unreadable: 0 },
        }
    }

    fn unreadable() -> Found {
        Found {
            segment: 1,
            item: Item::Gap { unreadable: 1 },
        }
    }

    fn check(items: &[Found], flushed: u64, kept: usize, losses: &[(u64, u64)]) {
        check_where_freed_below(1, items, flushed, kept, losses);
    }

    fn check_where_freed_below(
        freed_below: u32,
        items: &[Found],
        flushed: u64,
        kept: usize,
        losses: &[(u64, u64)],
    ) {
        let bounds = LogBounds {
            before: Some(Sequence(0)),
            flushed: Sequence(flushed),
            freed_below,
            closed: false,
        };
        let verdict = classify(items, bounds);
        let found: Vec<_> = verdict
            .losses
            .iter()
            .map(|l| (l.first.0, l.last.0))
            .collect();
        assert_eq!(
            (verdict.kept, found.as_slice()),
            (kept, losses),
            "{verdict:?}"
        );
    }

    #[test]
    fn a_bad_group_without_a_flush_claim_is_truncated_with_all_that_follows() {
        check(&[group(1, 0, true), gap(), group(3, 1, true)], 1, 1, &[]);
        check(
            &[group(1, 0, true), group(2, 1, false), group(3, 1, true)],
            1,
            1,
            &[],
        );
    }

    #[test]
    fn a_bad_group_that_a_later_one_claims_is_kept_and_reported() {
        let items = [group(1, 0, true), gap(), group(3, 2, true)];
        check(&items, 0, 3, &[(2, 2)]);
        let items = [group(1, 0, true), group(2, 1, false), group(3, 2, true)];
        check(&items, 0, 3, &[(2, 2)]);
    }

    #[test]
    fn a_bad_group_that_the_superblock_claims_is_reported_even_at_the_end() {
        check(&[group(1, 0, true)], 2, 1, &[(2, 2)]);
    }

    #[test]
    fn unreadable_blocks_count_as_lost_and_not_as_torn() {
        check(&[group(1, 0, true), unreadable()], 0, 2, &[(2, 2)]);
        let items = [group(1, 0, true), unreadable(), group(4, 0, true)];
        check(&items, 0, 3, &[(2, 3)]);
        let mut items = [group(1, 0, true), group(2, 0, false)];
        if let Item::Group(group) = &mut items[1].item {
            group.unreadable = true;
        }
        check(&items, 0, 2, &[(2, 2)]);
    }

    #[test]
    fn a_torn_group_after_a_lost_one_is_kept_so_that_the_loss_stays_visible() {
        let items = [group(1, 0, true), unreadable(), group(3, 1, false)];
        check(&items, 0, 3, &[(2, 2), (3, 3)]);
        let items = [group(1, 0, true), gap(), group(3, 2, false)];
        check(&items, 0, 3, &[(2, 2), (3, 3)]);
    }

    #[test]
    fn an_unreadable_block_between_consecutive_groups_is_no_loss() {
        check(
            &[group(1, 0, true), unreadable(), group(2, 0, true)],
            0,
            3,
            &[],
        );
        check(&[group(1, 0, true), unreadable()], 2, 2, &[(2, 2)]);
    }

    #[test]
    fn of_two_lost_groups_the_unclaimed_one_ends_the_log() {
        let items = [group(1, 0, true), gap(), group(4, 2, true)];
        check(&items, 0, 2, &[(2, 2)]);
    }

    #[test]
    fn a_segment_that_is_not_there_was_freed_if_it_is_claimed_and_torn_if_not() {
        let items = [group_in(1, 1, 0, true), group_in(3, 5, 1, true)];

        check_where_freed_below(3, &items, 4, 2, &[]);
        check_where_freed_below(3, &items, 1, 1, &[]);
        check_where_freed_below(u32::MAX, &items, 4, 2, &[]);
    }

    #[test]
    fn a_flushed_segment_that_is_missing_and_cannot_have_been_freed_is_lost() {
        let items = [group_in(1, 1, 0, true), group_in(3, 5, 1, true)];

        for freed_below in [1, 2] {
            check_where_freed_below(freed_below, &items, 4, 2, &[(2, 4)]);
            check_where_freed_below(freed_below, &items, 1, 1, &[]);
        }
    }

    #[test]
    fn a_skipped_segment_number_is_no_loss_if_sequences_are_consecutive() {
        let items = [group_in(1, 1, 0, true), group_in(4, 2, 1, true)];

        check(&items, 2, 2, &[]);
    }

    #[test]
    fn an_intact_log_is_kept_in_full() {
        check(
            &[group(1, 0, true), group(2, 0, true), group(3, 2, true)],
            2,
            3,
            &[],
        );
    }
}
