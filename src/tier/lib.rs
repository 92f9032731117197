//! Tiered storage (KIP-405): moves the old records of partitions to an object store, and serves
//! and deletes them there.
//!
//! Knows: the keys and the format of objects, which object decides an offset, when records move and
//! expire, the cache of remote records.
//! Must not know: clients, requests, how a store is reached.
//! May use: `base`, `wire` (record batches), `runtime` (data types), `journal`, `log`, `cluster`.
//! Used by: `shard`, `cli`.
//!
//! The offsets below a partition's *local start* are in the bucket, and the bucket's listing is
//! their index. So the journal and replication do not know about tiering, and only leaders use the
//! store. These rules keep the records safe:
//!
//! 1. `load`: a new leader lists the partition. The listing counts once the metadata is confirmed
//!    for a later time, and gives the leader a rank above those of all earlier ones.
//! 2. `index`: for each offset, the covering object with the highest rank decides.
//! 3. `uploads`: the leader trims, in order, only what it has itself uploaded since its load.
//! 4. `deletion`: to delete records, it stores a start marker, trims, and waits for the commit.
//! 5. `deletion`: only after that commit does it delete the objects that the marker outranks.
//! 6. `load`: absence is no proof. What a listing lacks is listed again, and is never deleted.
//! 7. `writes`: a PUT counts only once the object has been read from the cluster's bucket.
//! 8. `conflicts`: a leader outranks no object whose records its log lacks, unless an operator has
//!    abandoned it. A restored node writes nothing until an operator allows that.
//! 9. `starts`: a client's deletion is acknowledged once the metadata has its end, which no listing
//!    can lack or outrank.
//!
//! `Tiering` does no I/O. Start reading at `Tiering::step`, and for readers at `Tiering::fetch`.

mod tiering;

mod format;
mod index;
mod key;

mod conflicts;
mod identity;
mod listing;
mod load;
mod loaded;
mod store;
mod writes;

mod abandon;
mod builder;
mod deletion;
mod moves;
mod pace;
mod retention;
mod starts;
mod tombstones;
mod uploads;

mod cache;
mod downloads;
mod fetch;
mod locate;
mod search;

mod status;

#[cfg(test)]
mod tests;

pub use deletion::DeletionTicket;
pub use fetch::{FetchLimits, RemoteRead};
pub use format::{Chunk, FOOTER_GUESS_BYTES, FORMAT_VERSION, Footer, FooterError};
pub use index::{RemoteIndex, Span};
pub use key::{DataObject, Object, Rank, StartMarker, identity_key, partition_prefix};
pub use search::RemoteSearch;
pub use status::{Hold, Holds, Status};
pub use store::Completion;
pub use tiering::{Context, Output, Settings, Tiering};
