//! ListConfigResources 0-1 (KIP-1142): which resources have configurations. Version 0 asks for
//! subscriptions to client metrics only, of which there are none.

use crate::message::RequestContext;
use crate::view::BrokerView;
use thalweg_admin::ResourceKind;
use thalweg_cluster::Metadata;
use thalweg_wire::messages::list_config_resources_response::ConfigResource;
use thalweg_wire::messages::{ListConfigResourcesRequest, ListConfigResourcesResponse};
use thalweg_wire::{ErrorCode, StrBytes};

/// The first version whose request has resource types.
const KINDS_SINCE: i16 = 1;

pub fn list_config_resources(
    view: &BrokerView<'_>,
    context: RequestContext,
    request: ListConfigResourcesRequest,
) -> ListConfigResourcesResponse {
    let wanted = match (context.to.version, request.resource_types.is_empty()) {
        (version, _) if version < KINDS_SINCE => Some(vec![ResourceKind::ClientMetrics]),
        (_, true) => Some(ResourceKind::ALL.to_vec()),
        (_, false) => {
            let kinds = request.resource_types.iter();
            let kinds = kinds.map(|kind| ResourceKind::from_wire(*kind));
            kinds.collect::<Option<Vec<_>>>()
        }
    };
    let mut response = ListConfigResourcesResponse::default();
    match wanted {
        Some(mut kinds) => {
            kinds.sort_unstable();
            kinds.dedup();
            for kind in kinds {
                let resources = names_of(view, kind).into_iter().map(|name| {
                    ConfigResource::default()
                        .with_resource_name(StrBytes::from_string(name))
                        .with_resource_type(kind as i8)
                });
                response.config_resources.extend(resources);
            }
        }
        None => response.error_code = ErrorCode::UnsupportedVersion.code(),
    }
    response
}

fn names_of(view: &BrokerView<'_>, kind: ResourceKind) -> Vec<String> {
    match kind {
        ResourceKind::Topic => {
            let topics = view.metadata.image().into_iter().flat_map(Metadata::topics);
            topics.map(|topic| topic.name.to_string()).collect()
        }
        ResourceKind::Broker | ResourceKind::BrokerLogger => {
            vec![view.config.node.broker_id().to_string()]
        }
        ResourceKind::Group => {
            let image = view.metadata.image().into_iter();
            let groups = image.flat_map(Metadata::configured_groups);
            groups.map(|(group, _)| group.to_string()).collect()
        }
        ResourceKind::ClientMetrics => Vec::new(),
    }
}
