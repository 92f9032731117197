//! TLS handshakes. The socket stays on its core, which moves the bytes. Each *step*, the processing
//! of received bytes, may cost milliseconds, so the session visits a background thread for it.

use std::collections::VecDeque;
use std::sync::Arc;

use super::inbox::Inboxes;
use super::net::{Connection, Net, find_in, wait_to_read};
use super::ring::Ring;
use super::session::{RECORD_BYTES_MAX, Session};
use super::socket::Progress;
use crate::event::{CloseReason, Event};
use crate::tls::{Secure, Secured, TlsFailure, TlsProvider};

/// Maximum steps of one core that are queued for one thread. The bytes of further connections stay
/// in their sockets, so a client that gives up meanwhile costs no signature.
const STEPS_MAX: usize = 16;

/// The content type of a handshake record, and thus the first byte of every TLS client.
const HANDSHAKE_RECORD: u8 = 0x16;

/// The label of `Secured::exporter`. RFC 5705 leaves those that begin so for private use.
const EXPORTER_LABEL: &[u8] = b"EXPERIMENTAL thalweg channel binding";

/// The handshake of one connection.
pub(super) struct Handshake {
    /// `None` while a thread has it, and after a failure was reported.
    step: Option<Box<Step>>,
    /// Whether the connection is in `StepQueue::waiting`.
    is_waiting: bool,
}

/// The part of a handshake that travels to a background thread and back.
pub(super) struct Step {
    number: u64,
    pub(super) is_urgent: bool,
    provider: Arc<dyn TlsProvider>,
    session: Box<Session>,
    has_received: bool,
    /// The result, which is reported when the session's output has been sent.
    outcome: Option<Result<Secured, String>>,
}

/// Passes a step to its thread, which runs it and returns it to `Net::on_step`.
pub(super) type StepRunner = Box<dyn Fn(Box<Step>)>;

/// The steps of one core's handshakes.
pub(super) struct Steps {
    runner: StepRunner,
    /// The queues of the clients' and of the urgent handshakes.
    queues: [StepQueue; 2],
}

#[derive(Default)]
struct StepQueue {
    running: usize,
    /// The connections with unread bytes that wait until fewer steps are running.
    waiting: VecDeque<u64>,
}

impl Steps {
    pub(super) fn new(runner: StepRunner) -> Self {
        Self {
            runner,
            queues: Default::default(),
        }
    }
}

impl Step {
    /// Processes the received bytes. Those after the end of the handshake stay in the session.
    pub(super) fn run(&mut self) {
        let unread = std::mem::take(&mut self.session.unread);
        let mut rest = &unread[..];
        while self.outcome.is_none() && !rest.is_empty() {
            self.outcome = self.process(&mut rest).transpose();
        }
        self.session.unread = rest.to_vec();
    }

    fn process(&mut self, bytes: &mut &[u8]) -> Result<Option<Secured>, String> {
        let tls = &mut self.session.tls;
        match tls.read_tls(bytes) {
            Ok(0) => return Err(closed_early()),
            Ok(_) => {}
            Err(error) => return Err(format!("a handshake message is too large: {error}")),
        }
        let explain = |error| self.provider.explain(&error);
        tls.process_new_packets().map_err(explain)?;
        if tls.is_handshaking() {
            return Ok(None);
        }
        let exporter = tls.export_keying_material([0; 32], EXPORTER_LABEL, None);
        let exporter = exporter.map_err(explain)?;
        let certificate = tls.peer_certificates().and_then(|chain| chain.first());
        // Without this error, a client with such a certificate would pass as anonymous.
        let unreadable = || "the subject of the certificate is unreadable".to_owned();
        let subject = certificate.map(|it| self.provider.subject(it).ok_or_else(unreadable));
        let subject = match tls {
            rustls::Connection::Server(_) => subject.transpose()?,
            rustls::Connection::Client(_) => subject.and_then(Result::ok),
        };
        Ok(Some(Secured { subject, exporter }))
    }
}

/// What a handshake needs next.
enum Next {
    /// A poll of the socket is pending.
    Poll,
    /// Bytes have arrived.
    Step,
    Report(Result<Secured, TlsFailure>),
    Close,
}

impl Net {
    /// Starts TLS on a connection; see `Secure`.
    pub(super) fn secure<M>(
        &mut self,
        ring: &mut Ring,
        inboxes: &mut Inboxes<M>,
        local: usize,
        secure: Secure,
    ) {
        let (id, profile) = (secure.connection, secure.profile);
        let Some(connection) = self.find_open(local, id) else {
            return;
        };
        assert!(connection.pending.is_none(), "{id:?} has a pending receive");
        assert!(connection.handshake.is_none(), "{id:?} is secured twice");
        assert!(connection.session.is_none(), "{id:?} is secured twice");
        let provider = profile.provider.expect("a real profile in a real process");
        let number = connection.number;
        let step = provider.start().map(|tls| Step {
            number,
            is_urgent: profile.is_urgent,
            provider,
            session: Box::new(Session::new(tls)),
            has_received: false,
            outcome: None,
        });
        let (step, failure) = match step {
            Ok(step) => (Some(Box::new(step)), None),
            Err(cause) => (None, Some(TlsFailure::Handshake(cause))),
        };
        let is_waiting = false;
        connection.handshake = Some(Handshake { step, is_waiting });
        match failure {
            Some(failure) => self.report(inboxes, number, Err(failure)),
            None => self.continue_handshake(ring, inboxes, number),
        }
    }

    /// Takes a step back from its thread, and lets waiting connections have their steps.
    pub(super) fn on_step<M>(
        &mut self,
        ring: &mut Ring,
        inboxes: &mut Inboxes<M>,
        step: Box<Step>,
    ) {
        let (number, queue) = (step.number, usize::from(step.is_urgent));
        self.steps.queues[queue].running -= 1;
        while self.steps.queues[queue].running < STEPS_MAX
            && let Some(waiting) = self.steps.queues[queue].waiting.pop_front()
        {
            if let Some(handshake) = self.handshake_of(waiting) {
                handshake.is_waiting = false;
                self.continue_handshake(ring, inboxes, waiting);
            }
        }
        if let Some(handshake) = self.handshake_of(number) {
            handshake.step = Some(step);
            self.continue_handshake(ring, inboxes, number);
        }
    }

    fn handshake_of(&mut self, number: u64) -> Option<&mut Handshake> {
        find_in(&mut self.slots, number)?.handshake.as_mut()
    }

    /// Does what a handshake can do without waiting. It may be called at any time.
    pub(super) fn continue_handshake<M>(
        &mut self,
        ring: &mut Ring,
        inboxes: &mut Inboxes<M>,
        number: u64,
    ) {
        let Some(connection) = find_in(&mut self.slots, number) else {
            return;
        };
        match next_of(ring, connection) {
            Next::Poll => {}
            Next::Step => self.start_step(inboxes, number),
            Next::Report(outcome) => self.report(inboxes, number, outcome),
            Next::Close => self.end(inboxes, number, CloseReason::Reset),
        }
    }

    /// Reads the bytes that have arrived and passes them to a thread, unless its queue is full.
    fn start_step<M>(&mut self, inboxes: &mut Inboxes<M>, number: u64) {
        let Some(connection) = find_in(&mut self.slots, number) else {
            return;
        };
        let Some(handshake) = &mut connection.handshake else {
            return;
        };
        let Some(mut step) = handshake.step.take() else {
            return;
        };
        let queue = &mut self.steps.queues[usize::from(step.is_urgent)];
        if queue.running == STEPS_MAX {
            (handshake.step, handshake.is_waiting) = (Some(step), true);
            return queue.waiting.push_back(number);
        }
        let socket = &connection.socket;
        let Ok((bytes, _)) = self.scratch.receive(socket, RECORD_BYTES_MAX) else {
            return self.end(inboxes, number, CloseReason::Reset);
        };
        step.session.unread = bytes.to_vec();
        step.has_received = true;
        queue.running += 1;
        (self.steps.runner)(step);
    }

    fn report<M>(
        &mut self,
        inboxes: &mut Inboxes<M>,
        number: u64,
        outcome: Result<Secured, TlsFailure>,
    ) {
        let id = self.id_of(number);
        let Some(connection) = find_in(&mut self.slots, number) else {
            return;
        };
        let step = connection.handshake.as_mut().and_then(|it| it.step.take());
        match &outcome {
            Ok(_) => {
                connection.session = step.map(|step| step.session);
                connection.handshake = None;
            }
            Err(TlsFailure::NotTls) => connection.handshake = None,
            // The empty handshake remains, so that no plaintext is sent or received.
            Err(TlsFailure::Handshake(_)) => {}
        }
        // Bytes that came with the last handshake message raise no poll event.
        connection.more_expected = true;
        let event = Event::Secured {
            connection: id,
            outcome,
        };
        inboxes.put(connection.local, event);
    }
}

/// Sends the session's output, and finds out whether input has arrived.
fn next_of(ring: &mut Ring, connection: &mut Connection) -> Next {
    let handshake = connection.handshake.as_mut().filter(|it| !it.is_waiting);
    let Some(step) = handshake.and_then(|it| it.step.as_mut()) else {
        return Next::Poll;
    };
    // The plaintext that was queued before the handshake leaves first.
    if !connection.outgoing.is_empty() || connection.waits_to_write {
        return Next::Poll;
    }
    let socket = &connection.socket;
    match step.session.flush(socket) {
        Progress::Blocked => {
            connection.waits_to_write = true;
            socket.poll_writable(ring, connection.number);
            return Next::Poll;
        }
        Progress::Broken if !matches!(step.outcome, Some(Err(_))) => return Next::Close,
        Progress::Broken | Progress::Moved(_) => {}
    }
    if let Some(outcome) = step.outcome.take() {
        return Next::Report(outcome.map_err(TlsFailure::Handshake));
    }
    let is_server = matches!(step.session.tls, rustls::Connection::Server(_));
    match socket.peek() {
        Ok(Some(first)) if is_server && !step.has_received && first != HANDSHAKE_RECORD => {
            Next::Report(Err(TlsFailure::NotTls))
        }
        Ok(Some(_)) => Next::Step,
        Err(libc::EAGAIN) => {
            wait_to_read(ring, connection);
            Next::Poll
        }
        _ if step.has_received => Next::Report(Err(TlsFailure::Handshake(closed_early()))),
        // A health check connects and closes, which is no failure.
        Ok(None) | Err(_) => Next::Close,
    }
}

fn closed_early() -> String {
    "the other side closed the connection during the handshake; its log may have the cause"
        .to_owned()
}
