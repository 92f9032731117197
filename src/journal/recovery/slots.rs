//! The superblock's two slots. Recovery loads the newer one and stores the next generation.

use crate::error::JournalError;
use crate::format::group::UNIT;
use crate::format::superblock::{SUPERBLOCK_FILE, Superblock};
use thalweg_base::limits::READ_TRIES;
use thalweg_base::{ByteCount, Position};
use thalweg_runtime::{BlockPool, Directory};

use super::scan::read_with_retries;

/// The superblock as loaded at startup.
pub struct Loaded {
    pub superblock: Superblock,
    /// Whether the other slot is undamaged, which proves that this one was written last.
    pub is_newest: bool,
}

impl Loaded {
    /// Returns the segment from which on none was ever freed. A segment is freed only once the
    /// superblock says that replay starts after it.
    pub fn freed_below(&self) -> u32 {
        match self.superblock.replay_from {
            from if from > 0 && self.is_newest => from,
            // Unknown: any segment may have been freed.
            _ => u32::MAX,
        }
    }
}

/// The state of one superblock slot.
enum Slot {
    Good(Result<Superblock, JournalError>),
    /// Never written.
    Blank,
    /// Torn by a crash, or corrupted since.
    Damaged,
}

/// Loads the newer of the two slots, if either was ever written. If one is damaged, the last stop
/// counts as unclean.
///
/// # Errors
///
/// A device error if neither slot can be read; `Format` if a slot has an unknown version.
pub fn load(directory: &mut dyn Directory) -> Result<Option<Loaded>, JournalError> {
    let slots = [0, 1].map(|slot| load_slot(directory, slot));
    if let [Err(error), Err(_)] = slots {
        return Err(error);
    }
    let damaged = !slots
        .iter()
        .all(|slot| matches!(slot, Ok(Slot::Good(_) | Slot::Blank)));
    let mut newest: Option<Superblock> = None;
    for slot in slots {
        let Ok(Slot::Good(slot)) = slot else { continue };
        let slot = slot?;
        if newest.is_none_or(|known| known.generation < slot.generation) {
            newest = Some(slot);
        }
    }
    Ok(newest.map(|newest| Loaded {
        superblock: Superblock {
            clean: newest.clean && !damaged,
            ..newest
        },
        is_newest: !damaged,
    }))
}

fn load_slot(directory: &mut dyn Directory, slot: u64) -> Result<Slot, JournalError> {
    let at = Position(slot * UNIT as u64);
    for _ in 0..READ_TRIES {
        let unit = ByteCount(UNIT as u64);
        let block = read_with_retries(directory, SUPERBLOCK_FILE, at, unit)?;
        let bytes = block.filled_bytes();
        if let Some(read) = Superblock::read(bytes) {
            return Ok(Slot::Good(read));
        }
        if bytes.iter().all(|byte| *byte == 0) {
            return Ok(Slot::Blank);
        }
    }
    thalweg_base::warn!(at = at.0, "a slot of the superblock is torn or damaged");
    Ok(Slot::Damaged)
}

/// Writes and flushes this generation of the superblock, blocking.
pub fn store(
    superblock: &Superblock,
    directory: &mut dyn Directory,
    pool: &BlockPool,
) -> Result<(), JournalError> {
    let mut block = pool.take(ByteCount(UNIT as u64));
    superblock.write(block.spare());
    block.advance(UNIT);
    directory.write(SUPERBLOCK_FILE, superblock.at(), &block.freeze())?;
    directory.flush(SUPERBLOCK_FILE)?;
    Ok(())
}
