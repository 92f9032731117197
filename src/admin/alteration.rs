//! AlterConfigs and IncrementalAlterConfigs (KIP-339): converts one resource to a command.

use std::collections::BTreeSet;

use thalweg_base::Quoted;
use thalweg_base::WallMs;
use thalweg_cluster::cleanup_defaults::{CleanupDefaults, cleanup_overrides};
use thalweg_cluster::{
    BrokerScope, Command, ConfigEdit, Edit, MIN_ISR_KEY, Metadata, Refusal, Topic,
    check_topic_name, edited,
};
use thalweg_log::{Overrides, TopicConfig};
use thalweg_wire::StrBytes;
use thalweg_wire::messages::alter_configs_request::AlterConfigsResource;
use thalweg_wire::messages::incremental_alter_configs_request::{
    AlterConfigsResource as EditedResource, AlterableConfig,
};

use super::broker_config::{BrokerConfig, check};
use super::broker_key::{BrokerKey, Named, Update};
use super::error::AdminError;
use super::group_config::GroupValues;
use super::in_force::InForce;
use super::listener_key::ListenerKey;
use super::listeners;
use super::placement::Site;
use super::resource::ResourceKind;

const TOPIC_POLICY: &str = "cleanup.policy";
const BROKER_POLICY: &str = "log.cleanup.policy";

/// The current state against which a config change is validated.
#[derive(Clone, Copy)]
pub struct Alterable<'a> {
    pub known: &'a Metadata,
    pub site: Site<'a>,
    /// The static broker config.
    pub fixed: &'a BrokerConfig,
    /// The end of a pause of cleanup that a topic's new retention may end early.
    pub pause_end: Option<WallMs>,
}

enum Target<'a> {
    Topic(&'a Topic),
    Group(&'a str),
    Broker(BrokerScope),
}

/// Builds the AlterConfigs command, which replaces all overrides of the resource.
pub fn replacement<'a>(
    resource: &'a AlterConfigsResource,
    context: Alterable<'a>,
) -> Result<Command, AdminError> {
    let altered = context.resolve(resource.resource_type, &resource.resource_name)?;
    reject_duplicates(resource.configs.iter().map(|config| &config.name))?;
    let mut configs = Overrides::new();
    for config in &resource.configs {
        let value = config
            .value
            .as_ref()
            .ok_or_else(|| no_value(&config.name))?;
        configs.insert(config.name.to_string(), value.to_string());
    }
    match altered {
        Target::Topic(topic) => Ok(Command::AlterConfig {
            id: topic.id,
            ends_pause: context.pause_ended_by(configs.iter()),
            configs,
            minimum: context.default_min_isr(),
        }),
        Target::Group(group) => {
            context.check_group(&configs)?;
            let group = group.to_owned();
            Ok(Command::AlterGroupConfig { group, configs })
        }
        Target::Broker(scope) => {
            context.check_broker(scope, configs.keys(), &configs)?;
            Ok(Command::AlterBrokerConfig { scope, configs })
        }
    }
}

/// Builds the IncrementalAlterConfigs command, which edits the overrides of the resource.
pub fn edits<'a>(
    resource: &'a EditedResource,
    context: Alterable<'a>,
) -> Result<Command, AdminError> {
    let altered = context.resolve(resource.resource_type, &resource.resource_name)?;
    reject_duplicates(resource.configs.iter().map(|config| &config.name))?;
    let edits = resource.configs.iter().map(edit);
    let mut edits = edits.collect::<Result<Vec<ConfigEdit>, _>>()?;
    let ends_pause = context.pause_ended_by(edits.iter().filter_map(|it| match &it.what {
        Edit::Set(value) => Some((&it.name, value)),
        Edit::Delete | Edit::Append(_) | Edit::Subtract(_) => None,
    }));
    context.resolve_default_policy(&altered, &mut edits);
    match altered {
        Target::Topic(topic) => Ok(Command::EditConfig {
            id: topic.id,
            ends_pause,
            edits,
            minimum: context.default_min_isr(),
        }),
        Target::Group(group) => {
            let configs = edited(context.known.group_overrides(group), &edits);
            context.check_group(&configs.map_err(Refusal::InvalidConfig)?)?;
            let group = group.to_owned();
            Ok(Command::EditGroupConfig { group, edits })
        }
        Target::Broker(scope) => {
            let configs = edited(context.known.broker_overrides(scope), &edits);
            let configs = configs.map_err(Refusal::InvalidConfig)?;
            context.check_broker(scope, edits.iter().map(|edit| &edit.name), &configs)?;
            Ok(Command::EditBrokerConfig { scope, edits })
        }
    }
}

impl<'a> Alterable<'a> {
    /// Resolves a resource type and name to the resource to alter.
    fn resolve(&self, kind: i8, name: &'a StrBytes) -> Result<Target<'a>, AdminError> {
        let request = |message: String| Err(AdminError::Request(message));
        match ResourceKind::from_wire(kind) {
            Some(ResourceKind::Topic) if name.is_empty() => request(
                "the topic name is empty; the defaults of all topics are configs of the broker"
                    .to_owned(),
            ),
            Some(ResourceKind::Topic) => {
                check_topic_name(name).map_err(Refusal::from)?;
                let no_topic = || AdminError::NoTopic(name.to_string());
                let topic = self.known.topic(name).ok_or_else(no_topic)?;
                Ok(Target::Topic(topic))
            }
            Some(ResourceKind::Broker) if name.is_empty() => {
                Ok(Target::Broker(BrokerScope::Cluster))
            }
            Some(ResourceKind::Broker) => {
                let node = self.site.broker(name)?;
                Ok(Target::Broker(BrokerScope::Node(node)))
            }
            Some(ResourceKind::BrokerLogger) => {
                request("loggers are set by IncrementalAlterConfigs only".to_owned())
            }
            Some(ResourceKind::ClientMetrics) => {
                request("this broker has no ClientMetrics that could be configured".to_owned())
            }
            Some(ResourceKind::Group) if name.is_empty() => {
                request("Default group resources are not allowed.".to_owned())
            }
            Some(ResourceKind::Group) => Ok(Target::Group(name)),
            None => request(format!("resources of type {kind} have no configuration")),
        }
    }

    /// Inserts a SET of the inherited cleanup policy before an APPEND or SUBTRACT, if `target` has
    /// no policy of its own. The inherited policy is what all brokers have in their defaults.
    ///
    /// Without the SET, the edit starts from the built-in `delete`. Appending `compact` to a topic
    /// that inherits `compact` would then enable retention.
    fn resolve_default_policy(&self, target: &Target<'_>, edits: &mut Vec<ConfigEdit>) {
        let (key, overrides) = match target {
            Target::Topic(topic) => (TOPIC_POLICY, &topic.overrides),
            Target::Broker(scope) => (BROKER_POLICY, self.known.broker_overrides(*scope)),
            Target::Group(_) => return,
        };
        let is_list_edit = |it: &ConfigEdit| matches!(it.what, Edit::Append(_) | Edit::Subtract(_));
        if overrides.contains_key(key) || !edits.iter().any(|it| it.name == key && is_list_edit(it))
        {
            return;
        }
        let broker = match target {
            Target::Broker(BrokerScope::Cluster) => InForce::fixed(self.fixed),
            _ => InForce::of(self.fixed, self.site.node, Some(self.known)),
        };
        let local = CleanupDefaults::parse(&cleanup_overrides(broker.topic_defaults()));
        let brokers = self.known.brokers_deciding_cleanup().into_iter();
        let all = brokers.filter_map(|node| CleanupDefaults::of(self.known, node));
        let inherited = all
            .fold(local, CleanupDefaults::keeping_most)
            .policy_value();
        if inherited != "delete" {
            let (name, what) = (key.to_owned(), Edit::Set(inherited.to_owned()));
            edits.insert(0, ConfigEdit { name, what });
        }
    }

    /// Returns the pause that ends for a topic whose `configs` are set. Lifting one limit does not
    /// end it, because the other limit may still be outdated.
    fn pause_ended_by<'k>(
        &self,
        mut configs: impl Iterator<Item = (&'k String, &'k String)>,
    ) -> Option<WallMs> {
        let sets_cleanup = configs.any(|(key, value)| {
            let is_limit = key.starts_with("retention.") && !value.trim().starts_with('-');
            is_limit || key == TOPIC_POLICY
        });
        self.pause_end.filter(|_| sets_cleanup)
    }

    /// Returns the broker's default `min.insync.replicas`.
    fn default_min_isr(&self) -> Option<u16> {
        let broker = InForce::of(self.fixed, self.site.node, Some(self.known));
        u16::try_from(broker.number(MIN_ISR_KEY)?).ok()
    }

    fn check_group(&self, set: &Overrides) -> Result<(), AdminError> {
        let broker = InForce::of(self.fixed, self.site.node, Some(self.known));
        (GroupValues { set, broker }).check()
    }

    /// Returns the number of consecutive ports that each listener uses.
    fn ports(&self) -> usize {
        match self.fixed.value_of("listener.layout") {
            Some("ports") => self.site.shards.len(),
            _ => 1,
        }
    }

    /// Validates the dynamic broker overrides `configs`, of which `names` have changed. As in
    /// Kafka, every failure is INVALID_REQUEST.
    fn check_broker<'n>(
        &self,
        scope: BrokerScope,
        names: impl Iterator<Item = &'n String>,
        configs: &Overrides,
    ) -> Result<(), AdminError> {
        let before = InForce::of(self.fixed, self.site.node, Some(self.known));
        let after = before.with(scope, configs);
        let (mut read_only, mut per_broker) = (Vec::new(), Vec::new());
        for name in names {
            let Some(value) = configs.get(name) else {
                continue;
            };
            let key = key_of(name, after)?;
            match key.update {
                Update::ReadOnly => read_only.push(key.name),
                Update::PerBroker if scope == BrokerScope::Cluster => per_broker.push(key.name),
                // As in Kafka, 0 is rejected as a dynamic value but allowed in the config file.
                Update::ClusterWide if key.name == "max.connections" && value.trim() == "0" => {
                    let message =
                        format!("Invalid {name} 0: no client could connect to change it back");
                    return Err(AdminError::Request(message));
                }
                Update::PerBroker | Update::ClusterWide => {
                    check(key, value).map_err(|error| AdminError::Request(error.to_string()))?
                }
            }
        }
        if !read_only.is_empty() {
            return Err(AdminError::Request(format!(
                "Cannot update these configs dynamically: Set({}); set them in the \
                 configuration file and restart the broker{}",
                read_only.join(", "),
                String::from_iter(read_only.iter().filter_map(|name| dynamic_synonym(name)))
            )));
        }
        if !per_broker.is_empty() {
            return Err(AdminError::Request(format!(
                "Cannot update these configs at default cluster level, broker id must be \
                 specified: Set({})",
                per_broker.join(", ")
            )));
        }
        if listeners::listeners_differ(before, after) {
            let checked = listeners::check_change(before, after, self.ports());
            checked.map_err(|error| AdminError::Request(error.message))?;
        }
        let defaults = after.topic_defaults();
        match TopicConfig::from_overrides(&defaults) {
            Ok(_) => Ok(()),
            Err(error) => Err(AdminError::Request(error.to_string())),
        }
    }
}

/// Returns an error hint that names the dynamic `.ms` synonym of a static `.hours` or `.minutes`
/// key, if there is one.
fn dynamic_synonym(name: &str) -> Option<String> {
    let stem = name
        .strip_suffix(".hours")
        .or(name.strip_suffix(".minutes"))?;
    let key = BrokerKey::find(&format!("{stem}.ms"))?;
    let is_dynamic = !matches!(key.update, Update::ReadOnly);
    is_dynamic.then(|| format!("; or set {}, which takes effect at once", key.name))
}

/// Resolves a config name from a request. A per-listener key must name an existing listener.
fn key_of(name: &str, broker: InForce<'_>) -> Result<&'static BrokerKey, AdminError> {
    let unknown = |nearest: Option<&str>| {
        let perhaps = nearest.map_or(String::new(), |nearest| format!("; is it {nearest}?"));
        let message = format!("Unknown broker config name: {}{perhaps}", Quoted(name));
        Err(AdminError::Request(message))
    };
    match BrokerKey::look_up(name) {
        // TOML names are not accepted over the wire.
        Named::Key(key) if key.name != name => unknown(Some(key.name)),
        Named::Key(key) => Ok(key),
        Named::Listener(of) if of.name() != *name => unknown(Some(&of.name())),
        Named::Listener(of) => key_of_listener(&of, broker),
        Named::Security(_) => Err(AdminError::Request(format!(
            "Cannot update these configs dynamically: Set({name}); set them in the configuration \
             file and restart the broker. Changed certificate files are reloaded automatically"
        ))),
        Named::Unknown => unknown(BrokerKey::nearest(name).as_deref()),
        Named::WithoutMeaning => {
            let message = format!("{name} has no effect on this broker");
            Err(AdminError::Request(message))
        }
    }
}

/// Resolves a per-listener key. The listener must exist, or the limit would have no effect.
fn key_of_listener(
    of: &ListenerKey<'_>,
    broker: InForce<'_>,
) -> Result<&'static BrokerKey, AdminError> {
    let Some(others) = of.others(broker) else {
        return Ok(of.key);
    };
    let (name, listener) = (of.name(), &of.listener);
    let message = format!("{name}: there is no listener {listener}, only {others}");
    Err(AdminError::Request(message))
}

fn edit(config: &AlterableConfig) -> Result<ConfigEdit, AdminError> {
    let value = || {
        let value = config.value.as_ref().ok_or_else(|| no_value(&config.name));
        value.map(StrBytes::to_string)
    };
    let what = match config.config_operation {
        0 => Edit::Set(value()?),
        1 => Edit::Delete,
        2 => Edit::Append(value()?),
        3 => Edit::Subtract(value()?),
        other => {
            let message =
                format!("unknown operation {other}: set is 0, delete 1, append 2, subtract 3");
            return Err(AdminError::Request(message));
        }
    };
    let name = config.name.to_string();
    Ok(ConfigEdit { name, what })
}

fn no_value(name: &StrBytes) -> AdminError {
    let name = Quoted(name);
    AdminError::Request(format!(
        "config {name} has no value; delete it for the default"
    ))
}

pub(super) fn reject_duplicates<'a>(
    names: impl Iterator<Item = &'a StrBytes>,
) -> Result<(), AdminError> {
    let mut seen = BTreeSet::new();
    for name in names {
        if !seen.insert(name) {
            let message = format!("config {} is given more than once", Quoted(name));
            return Err(AdminError::Request(message));
        }
    }
    Ok(())
}
