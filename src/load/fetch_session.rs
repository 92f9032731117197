//! The client's side of a fetch session.

use super::LoadError;

/// An incremental fetch session (KIP-227). The first request lists every partition, later ones only
/// those whose fetch offset changed.
#[derive(Clone, Copy, Default)]
pub struct Session {
    /// The session id, or 0 if no session is established.
    pub id: i32,
    pub epoch: i32,
    refused: u32,
}

/// Maximum consecutive attempts to open a fetch session. A broker may decline one while a
/// connection is about to move, or while its session cache is full.
const SESSION_TRIES: u32 = 20;

impl Session {
    pub const NONE: Self = Self {
        id: 0,
        epoch: -1,
        refused: 0,
    };

    pub fn on_response(&mut self, id: i32) -> Result<(), LoadError> {
        if id == 0 {
            self.refused = self.refused.saturating_add(1);
            (self.id, self.epoch) = (0, 0);
            return match self.refused {
                SESSION_TRIES.. => Err(LoadError::Reply("no fetch session for all partitions")),
                _ => Ok(()),
            };
        }
        (self.id, self.refused) = (id, 0);
        self.epoch = self.epoch.checked_add(1).unwrap_or(1);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_declined_fetch_session_is_retried_up_to_the_limit() {
        let mut session = Session::default();
        for _ in 1..SESSION_TRIES {
            session.on_response(0).expect("another try");
            assert_eq!((session.id, session.epoch), (0, 0));
        }

        session.on_response(7).expect("it has begun");
        session.on_response(7).expect("it goes on");

        assert_eq!((session.id, session.epoch), (7, 2));
        for _ in 1..SESSION_TRIES {
            session.on_response(0).expect("another try");
        }
        assert!(session.on_response(0).is_err());
    }
}
