//! ApiVersions 0-5: which requests are served, in which versions, and the cluster's features.

use bytes::Bytes;

use super::features::announce_features;
use crate::clients::early_clients::OWN_SOFTWARE;
use crate::connection::access::LoginStage;
use crate::connection::client_library::Library;
use crate::machine::Shard;
use crate::message::RequestContext;
use crate::view::BrokerView;
use thalweg_runtime::ConnectionId;
use thalweg_wire::codes::{BROKER_IDS_OF_NODES, RELEASE_TAG, SECURITY_PROTOCOL_TAG};
use thalweg_wire::disabled::DisabledApi;
use thalweg_wire::later::{Earlier, Meant};
use thalweg_wire::messages::{ApiVersionsRequest, ApiVersionsResponse};
use thalweg_wire::{ApiKey, ErrorCode, ReplyTo, StrBytes, WireError, reply};

/// The highest version with a decoder. Error responses to later versions use it too.
const DECODED_VERSION_MAX: i16 = 4;
/// The number of broker ids reserved for each node.
const BROKER_IDS_PER_NODE: i32 = 1000;

impl Shard {
    /// Dispatches a request that was down-converted to the previous version. Addresses get reused,
    /// so a client that expects another broker must rebootstrap (KIP-1242).
    pub(super) fn dispatch_down_converted(
        &mut self,
        id: ConnectionId,
        correlation_id: i32,
        version: i16,
        earlier: Earlier,
    ) {
        let error = match &earlier.meant {
            Meant::Any => None,
            Meant::Half => Some(ErrorCode::InvalidRequest),
            Meant::One {
                cluster_id,
                node_id,
            } => (!is_expected_broker(&self.view(), cluster_id, *node_id))
                .then_some(ErrorCode::RebootstrapRequired),
        };
        let Some(error) = error else {
            return self.decode_and_start(id, earlier.frame, Some(version));
        };
        match error_response(correlation_id, error) {
            Ok(reply) => self.clients.reply_at_once(id, reply),
            Err(error) => self.clients.connections.refuse(id, &error, false),
        }
    }

    pub(super) fn api_versions(&mut self, context: RequestContext, request: ApiVersionsRequest) {
        let (name, version) = (
            request.client_software_name,
            request.client_software_version,
        );
        let bad = context.to.version >= 3
            && !(is_valid_software_field(&name) && is_valid_software_field(&version));
        let apis = DisabledApi::advertise_with(self.requests.apis.advertised());
        let mut response = ApiVersionsResponse::default().with_api_keys(apis);
        if bad {
            response.error_code = ErrorCode::InvalidRequest.code();
            response.api_keys.clear();
        } else if let Some(connection) = self.clients.connections.get_mut(context.connection) {
            if let Some(timings) = connection.timings.as_mut().filter(|_| !name.is_empty()) {
                timings.client.set_software(&name, &version);
            }
            // Java starts a SASL login with a version that has no name, and sends it afterwards.
            connection.library = Some(match context.to.version {
                3.. => Library::of_software(&name, &version),
                _ => connection.library.unwrap_or_default(),
            });
        }
        let connection = self.clients.connections.get_mut(context.connection);
        let mut security = None;
        if let Some(access) = connection.map(|it| &mut it.access) {
            security = access.security.clone();
            if let LoginStage::SaslHandshake { has_api_versions } = &mut access.stage {
                *has_api_versions |= !bad;
            }
        }
        if !bad {
            announce_features(&self.view(), &mut response, context.to.version);
        }
        if name.as_str() == OWN_SOFTWARE {
            let tags = &mut response.unknown_tagged_fields;
            tags.insert(BROKER_IDS_OF_NODES, Bytes::new());
            tags.insert(RELEASE_TAG, env!("CARGO_PKG_VERSION").into());
            tags.extend(security.map(|it| (SECURITY_PROTOCOL_TAG, it.protocol().into())));
        }
        self.respond(context, &response);
    }
}

/// Returns true if the client expects this cluster and node. Any broker id of the node matches,
/// because the ids of its shards depend on the client.
fn is_expected_broker(view: &BrokerView<'_>, cluster_id: &[u8], node_id: i32) -> bool {
    let is_here = node_id.checked_sub(view.config.node.broker_id());
    let is_here = is_here.is_some_and(|shard| (0..BROKER_IDS_PER_NODE).contains(&shard));
    let metadata = view.metadata.image();
    is_here && metadata.is_none_or(|it| it.cluster_id().as_bytes() == cluster_id)
}

fn error_response(correlation_id: i32, error: ErrorCode) -> Result<Bytes, WireError> {
    let to = ReplyTo {
        api: ApiKey::ApiVersions,
        version: DECODED_VERSION_MAX,
        correlation_id,
    };
    let response = ApiVersionsResponse::default().with_error_code(error.code());
    reply::encode(to, &response)
}

/// Validates a client software name or version (KIP-511): letters, digits, dots and dashes, with no
/// dot or dash at either end.
fn is_valid_software_field(text: &StrBytes) -> bool {
    let bytes = text.as_bytes();
    let ends = |byte: Option<&u8>| byte.is_some_and(u8::is_ascii_alphanumeric);
    let inner = |byte: &u8| byte.is_ascii_alphanumeric() || b".-".contains(byte);
    ends(bytes.first()) && ends(bytes.last()) && bytes.iter().all(inner)
}
