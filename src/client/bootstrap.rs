//! Staggered attempts on several servers, of which the first success wins.
//!
//! A frozen process still accepts connections and is indistinguishable from a slow one. So no
//! attempt is abandoned early; the next server is tried concurrently.

use std::sync::mpsc::channel;
use std::thread;
use std::time::Duration;

/// The delay before the next server is tried too. A healthy server responds far sooner, even from
/// another continent, so usually only one is contacted.
const HEAD_START: Duration = Duration::from_secs(1);

/// Calls `attempt` on `servers` in order and returns the first success, or `None` if there are no
/// servers. The next attempt starts after a failure or after 1 s. Pending attempts are left running
/// on their threads, so `attempt` must time out by itself.
///
/// # Errors
/// The first server's error once all have failed, or an error that `is_final` once all earlier
/// servers have failed.
pub fn first_answer<S, T, E>(
    servers: Vec<S>,
    attempt: fn(S) -> Result<T, E>,
    is_final: fn(&E) -> bool,
) -> Option<Result<T, E>>
where
    S: Send + 'static,
    T: Send + 'static,
    E: Send + 'static,
{
    if servers.len() <= 1 {
        return servers.into_iter().next().map(attempt);
    }
    let mut errors: Vec<Option<E>> = servers.iter().map(|_| None).collect();
    let (sender, receiver) = channel();
    // Each attempt has its own sender, so the channel closes when the last one ends.
    let senders = vec![sender; servers.len()];
    let mut untried = servers.into_iter().zip(senders).enumerate();
    loop {
        if let Some((index, (server, sender))) = untried.next() {
            // The send fails, harmlessly, if another server has already responded.
            thread::spawn(move || drop(sender.send((index, attempt(server)))));
        }
        let received = match untried.len() {
            0 => receiver.recv().ok(),
            _ => match receiver.recv_timeout(HEAD_START) {
                Ok(received) => Some(received),
                Err(_) => continue,
            },
        };
        match received {
            None => return errors.into_iter().flatten().next().map(Err),
            Some((_, Ok(value))) => return Some(Ok(value)),
            Some((index, Err(error))) => errors[index] = Some(error),
        }
        let last = errors.iter().map_while(Option::as_ref).position(is_final);
        if let Some(index) = last {
            return errors[index].take().map(Err);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Receiver, Sender};

    use super::*;

    type Outcome = Result<&'static str, &'static str>;

    /// The delay of an unresponsive server, so that a test that waits for it fails instead of
    /// hanging.
    const GIVE_UP: Duration = Duration::from_secs(30);

    struct Server {
        outcome: Outcome,
        /// Blocks the server's response until the matching sender is dropped.
        held: Option<Receiver<()>>,
        /// Dropped when this server is tried, which unblocks another server.
        _holds: Option<Sender<()>>,
    }

    fn server(outcome: Outcome, held: Option<Receiver<()>>, holds: Option<Sender<()>>) -> Server {
        Server {
            outcome,
            held,
            _holds: holds,
        }
    }

    fn check(servers: Vec<Server>) -> Option<Outcome> {
        let attempt = |server: Server| match server.held.map(|held| held.recv_timeout(GIVE_UP)) {
            Some(Err(std::sync::mpsc::RecvTimeoutError::Timeout)) => Ok("it was waited for"),
            _ => server.outcome,
        };
        first_answer(servers, attempt, |error| *error == "final")
    }

    #[test]
    fn an_unresponsive_server_is_skipped() {
        let (_holds, held) = channel();
        let silent = server(Ok("first"), Some(held), None);

        let found = check(vec![silent, server(Ok("second"), None, None)]);

        assert_eq!(found, Some(Ok("second")));
    }

    #[test]
    fn a_slow_server_is_used_if_no_other_does_better() {
        let (_holds, for_ever) = channel();
        let (holds, held) = channel();
        let slow = server(Ok("slow"), Some(held), None);
        let silent = server(Ok("silent"), Some(for_ever), None);
        let wrong = server(Err("final"), None, None);
        let gone = server(Err("gone"), None, Some(holds));

        let found = check(vec![slow, silent, wrong, gone]);

        assert_eq!(found, Some(Ok("slow")));
    }

    #[test]
    fn the_error_is_that_of_the_first_server_or_one_that_is_final() {
        let prompt = |outcome| server(outcome, None, None);
        let (holds, held) = channel();
        let late = server(Err("first"), Some(held), None);

        let all_fail = check(vec![late, server(Err("second"), None, Some(holds))]);
        let ended = check([Err("gone"), Err("final"), Ok("third")].map(prompt).into());

        assert_eq!(all_fail, Some(Err("first")));
        assert_eq!(ended, Some(Err("final")));
        assert_eq!(check(Vec::new()), None);
    }
}
