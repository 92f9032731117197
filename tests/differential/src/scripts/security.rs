//! Security requests on a listener without SASL. The module `security` has brokers with it.

use bytes::Bytes;
use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::alter_user_scram_credentials_request::ScramCredentialDeletion;
use kafka_protocol::messages::*;
use kafka_protocol::protocol::Request;
use thalweg_wire::ApiKey;

use super::Case;
use crate::run::{Outcome, Run};

#[rustfmt::skip]
pub const CASES: &[Case] = &[
    Case::new(ApiKey::SaslHandshake, "plaintext", handshake),
    Case::new(ApiKey::SaslAuthenticate, "plaintext", authenticate),
    Case::new(ApiKey::AlterUserScramCredentials, "missing", credentials),
    Case::new(ApiKey::AlterClientQuotas, "validated", quotas),
    Case::new(ApiKey::CreateDelegationToken, "no-login", empty::<CreateDelegationTokenRequest>),
    Case::new(ApiKey::RenewDelegationToken, "no-login", empty::<RenewDelegationTokenRequest>),
    Case::new(ApiKey::ExpireDelegationToken, "no-login", empty::<ExpireDelegationTokenRequest>),
    Case::new(ApiKey::DescribeDelegationToken, "no-login", empty::<DescribeDelegationTokenRequest>),
];

fn handshake(run: &mut Run, version: i16) -> Outcome {
    let request = SaslHandshakeRequest::default().with_mechanism("PLAIN".into());
    run.call("first", &request, version)?;
    run.call("again", &request, version).map(drop)
}

fn authenticate(run: &mut Run, version: i16) -> Outcome {
    let request = SaslAuthenticateRequest::default().with_auth_bytes(Bytes::from("\0a\0b"));
    run.call("first", &request, version)?;
    run.call("again", &request, version).map(drop)
}

fn credentials(run: &mut Run, version: i16) -> Outcome {
    let deletion = ScramCredentialDeletion::default().with_name(run.name("user"));
    let deletions = vec![deletion.with_mechanism(1)];
    let request = AlterUserScramCredentialsRequest::default().with_deletions(deletions);
    run.call("deleted", &request, version).map(drop)
}

fn quotas(run: &mut Run, version: i16) -> Outcome {
    let entity = EntityData::default().with_entity_type("client-id".into());
    let change = OpData::default().with_key("producer_byte_rate".into());
    let entry = EntryData::default()
        .with_entity(vec![entity.with_entity_name(Some(run.name("client")))])
        .with_ops(vec![change.with_value(1000.0)]);
    let request = AlterClientQuotasRequest::default().with_entries(vec![entry]);
    run.call("a client", &request.with_validate_only(true), version)
        .map(drop)
}

fn empty<R: Request<Response: std::fmt::Debug> + Default>(run: &mut Run, version: i16) -> Outcome {
    run.call("refused", &R::default(), version).map(drop)
}
