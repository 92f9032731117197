//! DescribeConfigs 1-4: the effective values, and the source of each.

use std::collections::BTreeSet;

use bytes::{Bytes, BytesMut};

use super::loggers::described_loggers;
use crate::api::error::{ApiError, invalid_request};
use crate::api::fields::text_of;
use crate::config::ShardConfig;
use crate::message::RequestContext;
use crate::view::BrokerView;
use thalweg_access::acl::{ALLOW_EVERYONE, LOG_ONLY};
use thalweg_admin::client_metrics::describe_client_metrics;
use thalweg_admin::description::{Synonym, describe_broker, describe_cluster, describe_topic};
use thalweg_admin::group_config::GroupValues;
use thalweg_admin::{Described, ResourceKind, Source};
use thalweg_base::limits::DESCRIBED_RESOURCES_MAX;
use thalweg_cluster::{Refusal, check_topic_name};
use thalweg_log::{ConfigKind, Overrides};
use thalweg_wire::messages::DescribeConfigsRequest;
use thalweg_wire::messages::describe_configs_request::DescribeConfigsResource;
use thalweg_wire::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult, DescribeConfigsSynonym,
};
use thalweg_wire::reply::{self, Encodable};
use thalweg_wire::{StrBytes, WireError};

/// The first version whose response has config types and documentation.
const TYPES_SINCE: i16 = 3;

/// The optional parts of the reply that the client wants.
#[derive(Clone, Copy)]
struct ResponseOptions {
    version: i16,
    synonyms: bool,
    documentation: bool,
}

/// Returns the response frame. Each result is encoded before the next is built, because its decoded
/// form is several times larger. Resources beyond `request.memory.bytes` of results get an error.
pub fn describe_configs(
    view: &BrokerView<'_>,
    context: RequestContext,
    request: DescribeConfigsRequest,
) -> Result<Vec<Bytes>, WireError> {
    let options = ResponseOptions {
        version: context.to.version,
        synonyms: request.include_synonyms,
        documentation: request.include_documentation,
    };
    let mut refusal = refusal(&request.resources);
    // Deduplicate: a resource takes a few bytes of request and up to 10 KB of reply.
    let mut seen = BTreeSet::new();
    let mut resources = request.resources;
    resources.retain(|entry| seen.insert(identity(entry)));
    let (mut results, mut bytes) = (Vec::with_capacity(resources.len()), 0);
    for resource in resources {
        let described = match &refusal {
            Some(error) => Err(error.clone()),
            None => describe_resource(view, &resource, options),
        };
        let result = DescribeConfigsResult::default()
            .with_resource_type(resource.resource_type)
            .with_resource_name(resource.resource_name)
            .with_error_message(Some(StrBytes::default()));
        let result = match described {
            Ok(configs) => result.with_configs(configs),
            Err(error) => result
                .with_error_code(error.code.code())
                .with_error_message(Some(error.message.unwrap_or_default())),
        };
        let encoded = encode_result(&result, options.version).ok_or(WireError::Unencodable)?;
        bytes += encoded.len();
        results.push(encoded);
        if bytes >= view.config.request_memory.as_usize() && refusal.is_none() {
            let message = "the response exceeds request.memory.bytes: describe fewer resources";
            refusal = Some(invalid_request(message));
        }
    }
    reply::of_results(context.to, results)
}

fn encode_result(result: &DescribeConfigsResult, version: i16) -> Option<Bytes> {
    let mut out = BytesMut::with_capacity(result.compute_size(version).ok()?);
    result.encode(&mut out, version).ok()?;
    Some(out.freeze())
}

fn describe_resource(
    view: &BrokerView<'_>,
    resource: &DescribeConfigsResource,
    options: ResponseOptions,
) -> Result<Vec<DescribeConfigsResourceResult>, ApiError> {
    let names = resource.configuration_keys.as_ref();
    let names = names.filter(|names| !names.is_empty());
    let names: Option<Vec<&str>> = names.map(|names| names.iter().map(StrBytes::as_str).collect());
    let (wanted, broker) = (names.as_deref(), view.metadata.broker_config(view.config));
    let name = &resource.resource_name;
    let show = |described: Described| self::config_result(described, options);
    let invalid = |message: &'static str| Err(invalid_request(message));
    match ResourceKind::from_wire(resource.resource_type) {
        Some(ResourceKind::Topic) => {
            let checked = check_topic_name(name);
            checked.map_err(|why| ApiError::from(&Refusal::from(why)))?;
            let topic = view.metadata.topic_named(name)?;
            let configs = describe_topic(&topic.overrides, broker, wanted).map(|mut config| {
                let agreed = view
                    .metadata
                    .topic_configs
                    .agreed_value(topic, &config.name);
                config.value = agreed.or(config.value);
                config
            });
            Ok(configs.map(show).collect())
        }
        Some(ResourceKind::Broker) if name.is_empty() => {
            Ok(describe_cluster(broker, wanted).map(show).collect())
        }
        Some(ResourceKind::Broker) => {
            check_local_broker_id(view.config, name)?;
            let configs = describe_broker(broker, wanted).map(|mut config| {
                if config.name == "broker.id" {
                    config.value = Some(view.config.node.broker_id().to_string());
                }
                config
            });
            let of_authorizer = describe_authorizer(view.config, wanted.unwrap_or_default());
            Ok(configs.chain(of_authorizer).map(show).collect())
        }
        Some(ResourceKind::BrokerLogger) => {
            check_local_broker_id(view.config, name)?;
            Ok(described_loggers(view.config, wanted))
        }
        Some(ResourceKind::ClientMetrics | ResourceKind::Group) if name.is_empty() => {
            invalid("the resource name is empty")
        }
        Some(ResourceKind::ClientMetrics) => {
            Ok(describe_client_metrics(wanted).map(show).collect())
        }
        Some(ResourceKind::Group) => {
            let nothing = Overrides::new();
            let image = view.metadata.image();
            let set = image.map_or(&nothing, |image| image.group_overrides(name));
            let configs = GroupValues { set, broker }.describe(wanted);
            Ok(configs.map(show).collect())
        }
        None => invalid("resources of this type have no configuration"),
    }
}

/// Describes how the authorizer enforces ACLs, to a client that names these keys. The mirror needs
/// them to know who could read a copy. No other security key is shown.
fn describe_authorizer(config: &ShardConfig, wanted: &[&str]) -> impl Iterator<Item = Described> {
    let settings = config.security.authorizer.iter().flat_map(|it| {
        [
            (ALLOW_EVERYONE, it.allows_if_no_acl),
            (LOG_ONLY, it.is_log_only),
        ]
    });
    let named = settings.filter(|(name, _)| wanted.contains(name));
    named.map(|(name, is_on)| Described {
        name: name.into(),
        value: Some(is_on.to_string()),
        source: match is_on {
            true => Source::StaticBroker,
            false => Source::Default,
        },
        kind: ConfigKind::Boolean,
        read_only: true,
        doc: "",
        synonyms: Vec::new(),
    })
}

/// Checks that the resource name is one of this node's broker ids.
fn check_local_broker_id(config: &ShardConfig, name: &StrBytes) -> Result<(), ApiError> {
    let node = config.site().broker(name);
    node.map(drop).map_err(|error| ApiError::from(&error))
}

/// Returns a key for finding duplicate resources. Broker ids are normalized: 7, 07, +7.
fn identity(entry: &DescribeConfigsResource) -> (i8, Result<i32, StrBytes>) {
    let kind = ResourceKind::from_wire(entry.resource_type);
    let is_broker = matches!(
        kind,
        Some(ResourceKind::Broker | ResourceKind::BrokerLogger)
    );
    let id = entry.resource_name.parse::<i32>().ok();
    let id = id.filter(|_| is_broker);
    let name = || entry.resource_name.clone();
    (entry.resource_type, id.ok_or_else(name))
}

/// Returns the error that fails the whole request: an unknown resource type, as in Kafka, or too
/// many resources. Each takes a few bytes of request and up to 10 KB of reply.
fn refusal(resources: &[DescribeConfigsResource]) -> Option<ApiError> {
    let unknown =
        |entry: &DescribeConfigsResource| ResourceKind::from_wire(entry.resource_type).is_none();
    let message = if resources.len() > DESCRIBED_RESOURCES_MAX {
        format!("the request names more than {DESCRIBED_RESOURCES_MAX} resources")
    } else {
        let kind = resources.iter().find(|entry| unknown(entry))?.resource_type;
        format!("unknown resource type {kind}: topics are 2, brokers 4, groups 32")
    };
    Some(invalid_request(message))
}

fn config_result(described: Described, options: ResponseOptions) -> DescribeConfigsResourceResult {
    let text = |text: String| StrBytes::from_string(text);
    let mut result = DescribeConfigsResourceResult::default()
        .with_name(text_of(described.name))
        .with_value(described.value.map(text))
        .with_read_only(described.read_only)
        .with_config_source(described.source as i8);
    if options.synonyms {
        let synonym = |entry: Synonym| {
            DescribeConfigsSynonym::default()
                .with_name(text_of(entry.name))
                .with_value(Some(text(entry.value)))
                .with_source(entry.source as i8)
        };
        result.synonyms = described.synonyms.into_iter().map(synonym).collect();
    }
    if options.version >= TYPES_SINCE {
        result.config_type = config_type(described.kind);
        let doc = options.documentation.then_some(described.doc);
        result.documentation = doc.map(StrBytes::from_static_str);
    }
    result
}

/// Returns the wire value of `DescribeConfigsResponse.ConfigType`.
fn config_type(kind: ConfigKind) -> i8 {
    match kind {
        ConfigKind::Boolean => 1,
        ConfigKind::String => 2,
        ConfigKind::Int => 3,
        ConfigKind::Short => 4,
        ConfigKind::Long => 5,
        ConfigKind::Double => 6,
        ConfigKind::List => 7,
    }
}
