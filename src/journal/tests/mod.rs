//! The journal over a disk in memory that forgets what was not flushed.

mod buffered;
mod carried;
mod cold;
mod crash;
mod cuts;
mod disk;
mod folds;
mod following;
mod full;
mod gone;
mod idle;
mod medium;
mod paced;
mod packing;
mod relaxed;
mod replacing;
mod rewriting;
mod serve;
mod space;
mod spoiled;
mod starts;
mod world;
mod zeroing;
