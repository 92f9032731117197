//! The journal position at startup, which the controller compares with the last reported flushed
//! position (`cluster::election`).
//!
//! Every start appends a few write groups. A rolled-back disk that restarts without a controller
//! could thus pass the recorded position and hide the rollback. The journal therefore keeps the
//! position of the first such start until the controller has seen it.
//!
//! The position is stored as the first index of the empty stream `StreamId::STARTS`: twice the
//! write group, plus one while unreported, and plus two afterwards.

use thalweg_journal::{Index, Journal, Sequence, StreamId};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    #[default]
    Unreported,
    /// The metadata has a report of this process.
    Reported,
    /// The stored position is being cleared in this write group.
    Clearing(Sequence),
    /// The stored position is cleared, so the next start uses the journal's actual position.
    Cleared,
}

#[derive(Debug, Default)]
pub struct StartPosition {
    /// The last write group of the latest incarnation whose report was committed.
    pub group: Sequence,
    /// Whether that incarnation has closed the journal. The clean shutdown of an unreported one
    /// does not count, because it would hide an earlier power cut.
    pub had_clean_shutdown: bool,
    state: State,
}

impl StartPosition {
    /// Reads the position of a journal that has just been opened, or stores it.
    pub fn open(journal: &mut Journal) -> Self {
        let stored = journal
            .range(StreamId::STARTS)
            .map(|(first, _)| first.0.unsigned_abs());
        let unreported = stored.filter(|index| index % 2 == 1);
        let group = unreported.map_or(journal.superblock_flushed(), |index| Sequence(index / 2));
        let position = Self {
            group,
            had_clean_shutdown: journal.was_closed() && unreported.is_none(),
            state: State::Unreported,
        };
        if unreported.is_none() {
            // A journal that refuses this does not advance either.
            let _ = journal.trim(StreamId::STARTS, position.index(1));
        }
        position
    }

    pub fn on_reported(&mut self) {
        if self.state == State::Unreported {
            self.state = State::Reported;
        }
    }

    /// Clears the stored position once it is reported. Returns true when that has been flushed.
    pub fn advance(&mut self, journal: &mut Journal) -> bool {
        match self.state {
            State::Reported => {
                if let Ok(placed) = journal.trim(StreamId::STARTS, self.index(2)) {
                    self.state = State::Clearing(placed.group);
                }
                false
            }
            State::Clearing(group) if group <= journal.flushed() => {
                self.state = State::Cleared;
                true
            }
            State::Unreported | State::Clearing(_) | State::Cleared => false,
        }
    }

    /// Returns the position that the next start will reach or exceed if the disk is healthy.
    pub fn reportable(&self, journal: &Journal) -> Sequence {
        if self.state == State::Cleared {
            journal.flushed()
        } else {
            self.group
        }
    }

    fn index(&self, step: i64) -> Index {
        Index(2 * self.group.0 as i64 + step)
    }
}
