//! Simulated TLS: a handshake is a delay and an identity, and the bytes are not changed.

use super::world::{Due, SocketId, World};
use crate::event::{ConnectionId, Event};
use crate::machine::Machine;
use crate::tls::{Secured, TlsFailure};
use thalweg_base::Span;
use thalweg_base::random::Random;

/// Maximum simulated duration of a handshake.
const HANDSHAKE_SPAN_MAX: Span = Span::millis(3);

/// How the other end of a connection behaves when a state machine starts TLS.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum SimulatedTls {
    /// It completes the handshake without a certificate.
    #[default]
    Anonymous,
    /// It presents a valid certificate with this subject.
    Certificate(String),
    /// It speaks plaintext.
    NotTls,
    /// The handshake fails for this cause.
    Fails(String),
}

/// The TLS state of a simulated connection.
#[derive(Debug, Default)]
pub(super) struct LinkTls {
    presented: SimulatedTls,
    /// The seed of the exporter, which both ends of a connection between worlds share.
    pub exporter_seed: u64,
    /// Whether a handshake is running or has failed, so that the connection may only be closed.
    pub is_unusable: bool,
    is_secured: bool,
}

impl<M: Machine> World<M> {
    /// Chooses the outcome of a connection's handshake. Call it before time advances.
    pub fn present_tls(&mut self, socket: SocketId, presented: SimulatedTls) {
        if let Some(link) = self.links.get_mut(&socket) {
            link.tls.presented = presented;
        }
    }

    /// Returns the `Secured::exporter` of a connection, as the test's end of it would compute it.
    pub fn exporter(&self, socket: SocketId) -> Option<[u8; 32]> {
        let link = self.links.get(&socket)?;
        Some(exporter_of(link.tls.exporter_seed))
    }

    pub(super) fn secure(&mut self, connection: ConnectionId) {
        let socket = self.socket_of(connection);
        let Some(link) = socket.and_then(|socket| self.links.get_mut(&socket)) else {
            return;
        };
        assert!(!link.is_receiving(), "{connection:?} has a pending receive");
        assert!(!link.tls.is_unusable, "{connection:?} is secured twice");
        assert!(!link.tls.is_secured, "{connection:?} is secured twice");
        link.tls.is_unusable = true;
        let time = self.now + Span(self.tls_rng.below(HANDSHAKE_SPAN_MAX.0));
        self.schedule(time, Due::Secured(connection));
    }

    /// Reports the outcome of a handshake, unless the connection has been closed meanwhile.
    pub(super) fn finish_handshake(&mut self, connection: ConnectionId) {
        let socket = self.socket_of(connection);
        let Some(link) = socket.and_then(|socket| self.links.get_mut(&socket)) else {
            return;
        };
        let exporter = exporter_of(link.tls.exporter_seed);
        let secured = |subject| Ok(Secured { subject, exporter });
        let outcome = match link.tls.presented.clone() {
            SimulatedTls::Anonymous => secured(None),
            SimulatedTls::Certificate(subject) => secured(Some(subject)),
            SimulatedTls::NotTls => Err(TlsFailure::NotTls),
            SimulatedTls::Fails(cause) => Err(TlsFailure::Handshake(cause)),
        };
        link.tls.is_unusable = matches!(outcome, Err(TlsFailure::Handshake(_)));
        link.tls.is_secured = outcome.is_ok();
        let slot = usize::from(link.shard.0);
        if outcome.is_ok() {
            self.tally.hit("connection: secured");
        }
        let event = Event::Secured {
            connection,
            outcome,
        };
        self.post(slot, event);
    }
}

fn exporter_of(seed: u64) -> [u8; 32] {
    let mut exporter = [0; 32];
    Random::with_seed(seed).fill(&mut exporter);
    exporter
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::event::Actions;
    use crate::sim::DiskFaults;
    use crate::tls::{Secure, TlsProfile};
    use thalweg_base::{Now, ShardId};

    /// Secures every connection, and keeps the outcomes.
    #[derive(Default)]
    struct Securing(Vec<Result<Secured, TlsFailure>>);

    impl Machine for Securing {
        type Message = ();

        fn handle(&mut self, _: Now, event: Event<()>, actions: &mut Actions<()>) {
            match event {
                Event::Started => actions.listen = true,
                Event::Accepted { connection, .. } => actions.secure.push(Secure {
                    connection,
                    profile: TlsProfile::simulated(),
                }),
                Event::Secured { outcome, .. } => self.0.push(outcome),
                _ => {}
            }
        }

        fn end_turn(&mut self, _: Now, _: &mut Actions<()>) {}
    }

    #[test]
    fn a_handshake_ends_as_the_test_chooses_and_each_has_another_exporter() {
        let mut world = World::new(1, 1, DiskFaults::NONE);
        let booted = world.boot(1, None, |_| Ok::<_, ()>(Securing::default()));
        booted.expect("it boots");
        world.next(world.now() + Span::seconds(1));

        let [first, second, ..] = [
            SimulatedTls::Anonymous,
            SimulatedTls::Certificate("CN=a".to_owned()),
            SimulatedTls::NotTls,
            SimulatedTls::Fails("expired".to_owned()),
        ]
        .map(|presented| {
            let socket = world.connect().expect("it listens");
            world.present_tls(socket, presented);
            world.next(world.now() + Span::seconds(1));
            world.exporter(socket).expect("it is open")
        });

        let secured = |subject, exporter| Ok(Secured { subject, exporter });
        let expected = [
            secured(None, first),
            secured(Some("CN=a".to_owned()), second),
            Err(TlsFailure::NotTls),
            Err(TlsFailure::Handshake("expired".to_owned())),
        ];
        assert_eq!(world.machine(ShardId::ZERO).expect("up").0, expected);
        assert_ne!(first, second);
    }
}
