//! Compares topics that already exist with the plan, so that a run measures what it names.

use std::collections::BTreeSet;

use super::admin::{Admin, chunks};
use super::{LoadError, Plan};
use thalweg_client::admin::name_of;
use thalweg_wire::messages::describe_configs_response::DescribeConfigsResourceResult;
use thalweg_wire::messages::metadata_response::MetadataResponseTopic;

impl Admin {
    /// Rejects a plan if its topic already exists, and the run would delete it or it differs from
    /// the plan. Configs that the broker does not describe are not compared.
    pub fn check_topics(&mut self, plan: &Plan) -> Result<(), LoadError> {
        let keys = Vec::from_iter(plan.configs.iter().map(|it| it.0.as_str()));
        let refusal = |name: &str, why| LoadError::Topic {
            name: name.to_owned(),
            why: format!("already exists, {why}"),
        };
        for chunk in chunks(0..plan.topics) {
            let reply = self.describe(plan, chunk)?;
            let mut names = Vec::new();
            for topic in reply.topics.iter().filter(|it| !it.partitions.is_empty()) {
                let name = name_of(topic).unwrap_or_default();
                if let Some(why) = conflict(plan, topic) {
                    return Err(refusal(name, why.to_owned()));
                }
                names.push(name);
            }
            if names.is_empty() || keys.is_empty() {
                continue;
            }
            for topic in self.topic_configs(&names, &keys)? {
                if let Some(why) = topic
                    .configs
                    .iter()
                    .find_map(|it| config_conflict(plan, it))
                {
                    return Err(refusal(&topic.resource_name, why));
                }
            }
        }
        Ok(())
    }
}

fn conflict(plan: &Plan, topic: &MetadataResponseTopic) -> Option<&'static str> {
    let factors = || topic.partitions.iter().map(|it| it.replica_nodes.len());
    let replicas = usize::from(plan.replicas);
    if !plan.keep_topic {
        Some(
            "and would be deleted after the run: name another, or pass --keep-topic to write \
             into it",
        )
    } else if topic.partitions.len() != plan.partitions as usize {
        Some("with another number of partitions (--partitions)")
    } else if plan.is_replicated() && factors().any(|it| it < replicas) {
        Some("with fewer replicas (--replicas)")
    } else if plan.replicas_are_given && factors().any(|it| it > replicas) {
        Some("with more replicas (--replicas)")
    } else {
        None
    }
}

fn config_conflict(plan: &Plan, config: &DescribeConfigsResourceResult) -> Option<String> {
    let (key, wanted) = plan
        .configs
        .iter()
        .rfind(|it| it.0 == config.name.as_str())?;
    let found = config.value.as_deref()?;
    let flags = match key.starts_with("flush.") {
        true => "--durability, --configs",
        false => "--configs",
    };
    (normalized(found) != normalized(wanted)).then(|| {
        format!(
            "with {key}={} instead of {wanted} ({flags})",
            found.escape_debug()
        )
    })
}

/// Returns the items of a config's value, without the differences that brokers ignore.
fn normalized(value: &str) -> BTreeSet<String> {
    let item = |text: &str| match (text.parse::<i64>(), text.parse::<f64>()) {
        (Ok(integer), _) => integer.to_string(),
        (_, Ok(real)) => real.to_string(),
        _ => text.to_ascii_lowercase(),
    };
    value.split(',').map(str::trim).map(item).collect()
}

#[cfg(test)]
mod tests {
    use super::normalized;

    #[test]
    fn values_differ_only_if_they_mean_something_else() {
        for (one, other) in [
            ("1.0", "1"),
            ("TRUE", "true"),
            ("delete, compact", "compact,delete"),
        ] {
            assert_eq!(normalized(one), normalized(other));
        }
        assert_ne!(
            normalized("9223372036854775807"),
            normalized("9223372036854775806")
        );
    }
}
