//! Tests of the journal on an in-memory disk that can lose unflushed writes.

mod buffered;
mod cold;
mod crash;
mod disk;
mod folds;
mod full;
mod fuzz;
mod idle;
mod medium;
mod missing;
mod paced;
mod packing;
mod relaxed;
mod relocated;
mod replacing;
mod returned;
mod rewriting;
mod scheduled;
mod serve;
mod sizes;
mod space;
mod starts;
mod tailing;
mod truncation;
mod world;
mod zeroing;
