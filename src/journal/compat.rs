//! This crate as `thalweg::journal` exports it: all public items, and deprecated aliases for
//! the released names of those that were renamed.

#![allow(deprecated)]

pub use crate::*;

thalweg_base::renamed! {
    use PASSING = crate::UNCACHED;
}

mod associated_items {
    use crate::Index;
    use crate::Journal;
    use crate::JournalError;
    use crate::Placed;
    use crate::Rewriting;
    use crate::Sequence;
    use crate::StreamId;
    use crate::TailEntry;
    use std::ops::Range;

    impl Journal {
        thalweg_base::renamed! {
            fn at_rest(self: &Self) -> bool = is_idle;
            fn cut(
                self: &mut Self, a: StreamId, b: Index
            ) -> Result<Placed, JournalError> = truncate;
            fn may_be_cut(self: &Self, a: Sequence) -> bool = may_be_truncated;
        }
    }

    impl Rewriting {
        thalweg_base::renamed! {
            const GivenUp: Self = Aborted;
            const UnderWay: Self = InProgress;
        }
    }

    impl TailEntry<'_> {
        thalweg_base::renamed! {
            fn place(self: &Self) -> Range<usize> = payload_range;
        }
    }
}
