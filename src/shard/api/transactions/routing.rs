//! Traffic between transaction coordinators and partition leaders, local or remote. Coordinators
//! send transaction markers (Kafka's WriteTxnMarkers). Leaders verify that a partition is in a
//! transaction, or add it (AddPartitionsToTxn, KIP-890).

use crate::coordinator::transactions::is_marker_done;
use crate::partitions::unverified::VerificationError;
use crate::peer_protocol::request::{PeerRequest, PeerResponse};
use thalweg_cluster::PartitionLocation;
use thalweg_journal::StreamId;
use thalweg_log::LogError;
use thalweg_txn::{TRANSACTIONS_TOPIC, TxnError, TxnMarker, TxnRequest, TxnResponse};
use thalweg_wire::batch::Marker;

use crate::machine::Shard;
use crate::message::{Message, PartIndex};
use crate::timers::Token;

impl Shard {
    /// Sends a transaction marker from this shard's coordinator to the partition's leader.
    pub(crate) fn send_txn_marker(&mut self, token: Token, pending: &TxnMarker) {
        let Some(image) = self.metadata.image() else {
            return;
        };
        let (topic, index) = (&pending.place.0, pending.place.1);
        let found = u32::try_from(index).ok();
        let Some(found) = found.and_then(|index| image.partition(topic, index)) else {
            // The topic was deleted, since `on_txn_request` admits only known partitions.
            self.coordinators
                .transactions
                .on_marker_result(token, true, &mut self.turn);
            return;
        };
        let home = image.partition(TRANSACTIONS_TOPIC, pending.partition);
        let marker = Marker {
            producer_id: pending.producer.id,
            producer_epoch: pending.producer.epoch,
            commits: pending.commits,
            coordinator_epoch: home.map_or(0, |home| self.metadata.epoch_of(home).0),
        };
        if self.metadata.is_led_here(found) {
            return self.write_txn_marker(token, found, marker);
        }
        let request = PeerRequest::WriteMarker {
            topic: topic.clone(),
            partition: found.partition,
            marker,
        };
        self.send_to_leader(found, (token, PartIndex(0)), request);
    }

    /// Writes a transaction marker (a COMMIT or ABORT control batch) to a partition led by this
    /// node.
    pub(crate) fn write_txn_marker(
        &mut self,
        token: Token,
        location: PartitionLocation,
        marker: Marker,
    ) {
        if let Ok(batch) = marker.batch(self.turn.now.wall.0) {
            let message = Message::internal_batch(token, location.stream, batch);
            self.turn.send(location.shard, message);
        }
    }

    /// Reports the result of `write_txn_marker` to the coordinator.
    pub(crate) fn on_marker_appended(&mut self, token: Token, result: Result<(), LogError>) {
        let is_done = is_marker_done(result);
        let response = PeerResponse::MarkerWritten { is_done };
        self.complete_request((token, PartIndex(0)), response);
    }

    /// Sends a partition's verification request to the transaction coordinator (KIP-890). `newest`
    /// is the most recently created of the partitions in the request.
    pub(crate) fn verify_txn_partition(
        &mut self,
        token: Token,
        request: TxnRequest,
        newest: StreamId,
    ) {
        let id = request.id().map_or("", |id| id);
        let home = self.metadata.coordinator_partition(TRANSACTIONS_TOPIC, id);
        let Some(home) = home.filter(|home| !self.is_superseded(*home, &request, newest)) else {
            let unavailable = Err(VerificationError::Unavailable);
            return self.replicas.verified(token, unavailable, &mut self.turn);
        };
        if self.metadata.is_led_here(home) {
            let (id, newest) = ((token, PartIndex(0)), Some(newest));
            return self.send_to_txn_coordinator(id, home.shard, home.partition, request, newest);
        }
        let newest = Some(newest);
        let request = PeerRequest::Verify { request, newest };
        self.send_to_leader(home, (token, PartIndex(0)), request);
    }

    /// Returns true if the partition has a marker with a higher coordinator epoch than this shard's
    /// metadata shows. The deposed coordinator may still consider the ended transaction open.
    /// `TxnRequest::Add` needs no such check, as its markers fence the producer epoch.
    fn is_superseded(
        &self,
        home: PartitionLocation,
        request: &TxnRequest,
        stream: StreamId,
    ) -> bool {
        let (TxnRequest::Verify { producer, .. }, Some(_)) = (request, &self.cluster) else {
            return false;
        };
        let last = self
            .replicas
            .partitions
            .coordinator_epoch(stream, producer.id);
        last.is_some_and(|last| last > self.metadata.epoch_of(home))
    }
}

/// Converts a coordinator's response for the partition that asked for the verification.
pub(super) fn verified(response: TxnResponse) -> PeerResponse {
    let result = match response {
        TxnResponse::Done(Ok(())) => Ok(()),
        TxnResponse::Done(Err(TxnError::Fenced)) => Err(VerificationError::Fenced),
        TxnResponse::Done(Err(TxnError::InvalidState)) => Err(VerificationError::NotInTransaction),
        TxnResponse::Done(Err(TxnError::InvalidMapping)) => Err(VerificationError::InvalidMapping),
        _ => Err(VerificationError::Unavailable),
    };
    PeerResponse::Verified(VerificationError::encode(result))
}
