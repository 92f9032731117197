//! Which of several servers to use: the first that answers.
//!
//! A process that is frozen still takes connections, and can not be told from a slow one. So none
//! is given up early: the next is asked beside it.

use std::sync::mpsc::channel;
use std::thread;
use std::time::Duration;

/// How long a server is asked before the next one is, too. One that is well answers far sooner,
/// also from another continent, so as a rule only one is asked.
const HEAD_START: Duration = Duration::from_secs(1);

/// Asks `servers` in their order, and returns the first answer. The next is asked as soon as one
/// has failed, or after 1 s. Those that are silent are left behind on their threads: `ask` must end
/// by itself. None: there are no servers.
///
/// # Errors
/// That of the first server, once all have failed; or one that `is_final`, once all servers before
/// its own have failed.
pub fn first_answer<S, T, E>(
    servers: Vec<S>,
    ask: fn(S) -> Result<T, E>,
    is_final: fn(&E) -> bool,
) -> Option<Result<T, E>>
where
    S: Send + 'static,
    T: Send + 'static,
    E: Send + 'static,
{
    if servers.len() <= 1 {
        return servers.into_iter().next().map(ask);
    }
    let mut errors: Vec<Option<E>> = servers.iter().map(|_| None).collect();
    let (tell, told) = channel();
    // Each server has its own sender: the channel closes when the last has ended.
    let tells = vec![tell; servers.len()];
    let mut unasked = servers.into_iter().zip(tells).enumerate();
    loop {
        if let Some((place, (server, tell))) = unasked.next() {
            // The send fails if another server has answered first; that is no error.
            thread::spawn(move || drop(tell.send((place, ask(server)))));
        }
        let heard = match unasked.len() {
            0 => told.recv().ok(),
            _ => match told.recv_timeout(HEAD_START) {
                Ok(heard) => Some(heard),
                Err(_) => continue,
            },
        };
        match heard {
            None => return errors.into_iter().flatten().next().map(Err),
            Some((_, Ok(answer))) => return Some(Ok(answer)),
            Some((place, Err(error))) => errors[place] = Some(error),
        }
        let last = errors.iter().map_while(Option::as_ref).position(is_final);
        if let Some(place) = last {
            return errors[place].take().map(Err);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Receiver, Sender};

    use super::*;

    type Outcome = Result<&'static str, &'static str>;

    /// A silent server answers after 30 s, so that a test which waits for it fails and ends.
    const GIVE_UP: Duration = Duration::from_secs(30);

    struct Server {
        outcome: Outcome,
        /// It is silent until the other end is dropped.
        held: Option<Receiver<()>>,
        /// Dropped once it has been asked.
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
        let ask = |server: Server| match server.held.map(|held| held.recv_timeout(GIVE_UP)) {
            Some(Err(std::sync::mpsc::RecvTimeoutError::Timeout)) => Ok("it was waited for"),
            _ => server.outcome,
        };
        first_answer(servers, ask, |error| *error == "final")
    }

    #[test]
    fn a_silent_server_is_passed_over() {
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
