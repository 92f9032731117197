//! Encrypts a peer connection if both nodes can.
//!
//! A node that can encrypt marks the nonce of each of its hellos. The proofs cover both nonces, so
//! removing a mark requires the peer secret. If
//! both hellos are marked, TLS starts after the acceptor's response, with throwaway keys. The
//! dialler and then the acceptor prove the secret for that TLS session. Only the marks decide: the
//! purpose after a hello is not covered by the acceptor's first proof.

use crate::connection::Stage;
use crate::hello::{Exporter, Greetings, HandshakeError, Hello};
use crate::{Peers, WARNING_INTERVAL};
use thalweg_base::{ShardId, Ticks};
use thalweg_runtime::{ConnectionId, Secure, Secured, TlsFailure};

impl Peers {
    /// Starts TLS after the frames that were sent so far. Nothing is received until `secured`.
    pub(crate) fn start_tls(
        &mut self,
        id: ConnectionId,
        greetings: Greetings,
    ) -> Result<(), HandshakeError> {
        let connection = self.connections.get_mut(&id);
        let (Some(connection), Some(profiles)) = (connection, &self.tls) else {
            return Err("it expects TLS");
        };
        // These bytes would be taken for ones that came through TLS.
        if !connection.inbound.is_read() {
            return Err("it has sent plaintext in place of a TLS handshake");
        }
        let profile = if greetings.is_dialler {
            profiles.dial.clone()
        } else {
            profiles.accept.clone()
        };
        connection.stage = Stage::Securing(greetings);
        self.to_secure.push(Secure {
            connection: id,
            profile,
        });
        Ok(())
    }

    /// Handles the end of a TLS handshake.
    pub fn secured(&mut self, id: ConnectionId, outcome: Result<Secured, TlsFailure>, now: Ticks) {
        let Some(connection) = self.connections.get_mut(&id).filter(|it| !it.is_closing) else {
            return;
        };
        let stage = std::mem::replace(&mut connection.stage, Stage::Accepted);
        let dialled = stage.dialled();
        match (stage, outcome) {
            (Stage::Securing(greetings), Ok(Secured { exporter, .. })) => {
                if greetings.is_dialler {
                    self.send_session_proof(id, &greetings, &exporter, now);
                }
                self.set_stage(id, Stage::Encrypted(greetings, Exporter(exporter)));
            }
            (_, Err(TlsFailure::Handshake(cause))) => {
                self.refuse_with(id, dialled, "the TLS handshake has failed: ", &cause, now);
            }
            _ => {
                let why = "it has sent plaintext in place of a TLS handshake";
                self.refuse(id, dialled, why, now);
            }
        }
    }

    fn send_session_proof(
        &mut self,
        id: ConnectionId,
        greetings: &Greetings,
        exporter: &[u8; 32],
        now: Ticks,
    ) {
        let [local, _] = greetings.transcripts(exporter);
        let proof = local.prove(&self.config.secret);
        self.send(id, vec![proof.to_vec().into()], now);
    }

    /// Handles the first frame inside TLS. The acceptor proves last, so its end of a link is up
    /// before the dialler opens the records connection.
    pub(crate) fn on_session_proof(
        &mut self,
        id: ConnectionId,
        greetings: &Greetings,
        exporter: &[u8; 32],
        proof: &[u8],
        now: Ticks,
    ) -> Result<(), HandshakeError> {
        let [_, remote] = greetings.transcripts(exporter);
        if !self.secrets().any(|secret| remote.is_proven(secret, proof)) {
            return Err("it has another secret, or a proxy between the nodes decrypts their TLS");
        }
        // This node may have joined a cluster during the TLS handshake.
        self.check(&greetings.remote)?;
        if !greetings.is_dialler {
            self.send_session_proof(id, greetings, exporter, now);
        }
        self.complete(id, greetings, now);
        Ok(())
    }

    /// Warns of a new link that the other node keeps from being encrypted.
    pub(crate) fn warn_of_plaintext(&mut self, remote: &Hello, now: Ticks) {
        if self.tls.is_none() || remote.offers_tls() || self.shard != ShardId::ZERO {
            return;
        }
        let throttle = self.plaintext_warnings.entry(remote.from).or_default();
        if throttle.allow(now, WARNING_INTERVAL) {
            thalweg_base::warn!(
                "the link to node {} is not encrypted: that node has \
                 peer.encryption.enable=false or no peer.secret.file",
                remote.from.0
            );
        }
    }
}
