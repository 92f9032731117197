//! This crate as `thalweg::txn` exports it: all public items, and deprecated aliases for
//! the released names of those that were renamed.

#![allow(deprecated)]

pub use crate::*;

thalweg_base::renamed! {
    type HeldUp = crate::LongTransaction;
    type Mark = crate::TxnMarker;
    use Answer = crate::TxnResponse;
    use Ask = crate::TxnRequest;
    use Then = crate::EpochPolicy;
}

pub mod coordinator {
    pub use crate::coordinator::*;

    thalweg_base::renamed! {
        type Mark = crate::coordinator::TxnMarker;
    }
}

#[doc(hidden)]
#[deprecated = "renamed to `request`"]
pub mod ask {
    pub use crate::request::*;

    thalweg_base::renamed! {
        type BeginAsk = crate::request::InitProducerId;
        type Place = crate::request::TopicPartition;
        use Answer = crate::request::TxnResponse;
        use Ask = crate::request::TxnRequest;
        use Then = crate::request::EpochPolicy;
    }
}

mod associated_items {
    use crate::Caller;
    use crate::Effects;
    use crate::Producer;
    use crate::Transactions;
    use crate::TxnMarker;
    use crate::TxnRequest;
    use thalweg_base::Now;

    impl Effects {
        thalweg_base::renamed! {
            fn tell(self: &Self) = log_warnings;
        }
    }

    impl Producer {
        thalweg_base::renamed! {
            fn needs_fresh(self: Self) -> bool = is_epoch_exhausted;
        }
    }

    impl Transactions {
        thalweg_base::renamed! {
            fn ask(
                self: &mut Self, a: Caller, b: u32, c: TxnRequest, d: Now, e: &mut Effects
            ) = handle;
            fn marked(self: &mut Self, a: &TxnMarker, b: Now, c: &mut Effects) = on_marker_written;
        }
    }

    impl TxnRequest {
        thalweg_base::renamed! {
            fn give_fresh(self: &mut Self, a: i64) = set_new_producer_id;
        }
    }
}

impl Transactions {
    /// Has these producer ids, and all lower ones, replaced once.
    #[doc(hidden)]
    #[deprecated = "replaced by `restored_below`"]
    pub fn note_open_transactions(&mut self, epochs: impl IntoIterator<Item = (i64, i16)>) {
        for (id, _) in epochs {
            self.restored_below = self.restored_below.max(id.saturating_add(1));
        }
    }
}
