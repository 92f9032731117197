//! Groups of the consumer protocol (KIP-848): the coordinator itself gives out the partitions, and
//! each member moves to its new share in its own time, told by the answers to its heartbeats.
//!
//! Three epochs say how far things are. The *group's* grows when anybody joins, leaves or
//! subscribes anew, or topics change. The *target's* is the group's epoch for which partitions were
//! given out. A *member's* becomes the target's once it has let go of what is no longer its own. A
//! partition is given to its new owner only when the former one has let go of it.
//!
//! A group changes by `Part`s alone, each of which is a record: read again after a start, they make
//! the same group.
//!
//! Members of the classic protocol may be in such a group too (`classic`): so a group changes from
//! one protocol to the other while it works.
//!
//! Begin at `group`, then `beat`; `reconcile` says what a member may have.

pub mod assign;
pub mod group;
pub mod member;
pub mod part;

mod assignment_epochs;
mod beat;
mod classic;
mod convert;
pub mod embedded;
mod offsets;
mod part_codec;
mod reconcile;
mod subscribe;
mod timing;

pub use group::ConsumerGroup;
pub use part::Part;
