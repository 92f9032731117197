//! The flags of `thalweg acl` that select users, resources and operations.

use std::net::IpAddr;

use clap::Args;
use clap::builder::NonEmptyStringValueParser as Name;

use crate::Failure;
use thalweg_access::acl::{Acl, CLUSTER_NAME, Operation, PatternType, Permission, ResourceType};

/// Resources by their exact names.
#[derive(Args, Debug)]
pub struct Resources {
    /// A topic, or '*' for all; may be repeated.
    #[arg(long, value_name = "NAME", value_parser = Name::new())]
    topic: Vec<String>,
    /// A group, or '*' for all; may be repeated.
    #[arg(long, value_name = "NAME", value_parser = Name::new())]
    group: Vec<String>,
    /// A transactional id, or '*' for all; may be repeated.
    #[arg(long, value_name = "ID", value_parser = Name::new())]
    transactional_id: Vec<String>,
    /// The cluster: its configs, users, ACLs and quotas.
    #[arg(long)]
    cluster: bool,
}

/// Operations, singly or as the sets of `kafka-acls.sh`.
#[derive(Args, Debug)]
pub struct Operations {
    /// Write, Describe and Create on the topics; Write and Describe on the transactional ids.
    #[arg(long)]
    pub(super) producer: bool,
    /// Read and Describe on the topics; Read on the groups.
    #[arg(long)]
    consumer: bool,
    /// An operation on each of the resources, such as Read, DescribeConfigs or All; may be
    /// repeated.
    #[arg(long, value_name = "OPERATION", value_delimiter = ',')]
    #[arg(value_parser = parse_operation)]
    pub(super) operation: Vec<Operation>,
}

/// The ACLs that `grant` adds and `revoke` removes.
#[derive(Args, Debug)]
pub struct Selection {
    /// A user name, the subject of a client certificate, or '*' for all; may be repeated.
    #[arg(
        long,
        visible_alias = "principal",
        value_name = "NAME",
        required = true
    )]
    #[arg(value_parser = parse_principal)]
    pub(super) user: Vec<String>,
    #[command(flatten)]
    pub(super) operations: Operations,
    #[command(flatten)]
    resources: Resources,
    /// All topics whose name starts with this; may be repeated.
    #[arg(long, value_name = "PREFIX", value_parser = parse_prefix)]
    topic_prefix: Vec<String>,
    /// All groups whose name starts with this; may be repeated.
    #[arg(long, value_name = "PREFIX", value_parser = parse_prefix)]
    group_prefix: Vec<String>,
    /// All transactional ids that start with this; may be repeated.
    #[arg(long, value_name = "PREFIX", value_parser = parse_prefix)]
    transactional_id_prefix: Vec<String>,
    /// The client's IP address, or a range such as 10.0.0.0/8; may be repeated [default: any].
    #[arg(long, value_name = "ADDRESS", value_parser = parse_host)]
    pub(super) host: Vec<String>,
    /// ACLs that deny the operations instead of allowing them. A denial always wins.
    #[arg(long, conflicts_with_all = ["producer", "consumer"])]
    deny: bool,
}

/// The resources that one ACL covers.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pattern<'a> {
    pub resource: ResourceType,
    pub pattern: PatternType,
    pub name: &'a str,
}

impl Resources {
    pub(super) fn patterns(&self) -> Vec<Pattern<'_>> {
        let names = [&self.topic, &self.group, &self.transactional_id];
        let mut patterns = patterns(PatternType::Literal, names);
        patterns.extend(self.cluster.then_some(Pattern {
            resource: ResourceType::Cluster,
            pattern: PatternType::Literal,
            name: CLUSTER_NAME,
        }));
        patterns
    }
}

/// Builds the patterns of topics, groups and transactional ids, given in this order.
fn patterns(pattern: PatternType, names: [&Vec<String>; 3]) -> Vec<Pattern<'_>> {
    use ResourceType::{Group, Topic, TransactionalId};
    let mut all = Vec::new();
    for (resource, names) in [Topic, Group, TransactionalId].into_iter().zip(names) {
        all.extend(names.iter().map(|name| Pattern {
            resource,
            pattern,
            name,
        }));
    }
    all
}

impl Operations {
    pub(super) fn is_empty(&self) -> bool {
        !self.producer && !self.consumer && self.operation.is_empty()
    }

    /// Fails if a set lacks a resource without which the client would not work.
    pub(super) fn check(&self, patterns: &[Pattern<'_>]) -> Result<(), Failure> {
        let lacks = |resource| !patterns.iter().any(|it| it.resource == resource);
        let why = if patterns.is_empty() {
            "name a resource with --topic, --group, --transactional-id or --cluster"
        } else if (self.producer || self.consumer) && lacks(ResourceType::Topic) {
            "--producer and --consumer need a topic: add --topic NAME"
        } else if self.consumer && lacks(ResourceType::Group) {
            "--consumer needs a group: add --group NAME, or use --operation Read for a consumer \
             without one"
        } else {
            return Ok(());
        };
        Err(Failure::usage(why))
    }

    /// Returns the selected operations on a resource of this type. Fails if there is none, or one
    /// that this type does not have.
    pub(super) fn on(&self, resource: ResourceType) -> Result<Vec<Operation>, Failure> {
        use Operation::{All, Create, Describe, Read, Write};
        let (of_producer, of_consumer): (&[_], &[_]) = match resource {
            ResourceType::Topic => (&[Write, Describe, Create], &[Read, Describe]),
            ResourceType::Group => (&[], &[Read]),
            ResourceType::TransactionalId => (&[Write, Describe], &[]),
            ResourceType::Cluster | ResourceType::DelegationToken | ResourceType::User => {
                (&[], &[])
            }
        };
        let mut all = self.operation.clone();
        all.extend(of_producer.iter().filter(|_| self.producer));
        all.extend(of_consumer.iter().filter(|_| self.consumer));
        all.sort_unstable();
        all.dedup();
        let known = resource.operations();
        let why = match all.iter().find(|it| **it != All && !known.contains(it)) {
            Some(other) => format!("a {resource} has no operation {other}"),
            None if all.is_empty() => format!("no operation is selected for the {resource}"),
            None => return Ok(all),
        };
        Err(Failure::usage(format!(
            "{why}: use --producer, --consumer, or --operation with All, {}",
            names(known)
        )))
    }
}

impl Selection {
    pub(super) fn permission(&self) -> Permission {
        match self.deny {
            true => Permission::Deny,
            false => Permission::Allow,
        }
    }

    pub(super) fn patterns(&self) -> Vec<Pattern<'_>> {
        let ids = &self.transactional_id_prefix;
        let prefixes = [&self.topic_prefix, &self.group_prefix, ids];
        let mut all = self.resources.patterns();
        all.extend(patterns(PatternType::Prefixed, prefixes));
        all
    }

    /// Returns an ACL for each combination of the flags, sorted.
    pub(super) fn acls(&self) -> Result<Vec<Acl>, Failure> {
        let patterns = self.patterns();
        self.operations.check(&patterns)?;
        let mut hosts: Vec<&str> = self.host.iter().map(String::as_str).collect();
        hosts.extend(self.host.is_empty().then_some("*"));
        let mut acls = Vec::new();
        for pattern in patterns {
            for operation in self.operations.on(pattern.resource)? {
                for principal in &self.user {
                    acls.extend(hosts.iter().map(|host| Acl {
                        resource: pattern.resource,
                        pattern: pattern.pattern,
                        name: pattern.name.into(),
                        principal: principal.as_str().into(),
                        host: (*host).into(),
                        operation,
                        permission: self.permission(),
                    }));
                }
            }
        }
        acls.iter()
            .try_for_each(Acl::validate)
            .map_err(Failure::usage)?;
        acls.sort_unstable();
        acls.dedup();
        Ok(acls)
    }
}

/// Parses a user name, which may already have Kafka's `User:` in front.
pub(super) fn parse_principal(text: &str) -> Result<String, String> {
    match text.strip_prefix("User:").unwrap_or(text) {
        "" => Err("the name is empty".to_owned()),
        name => Ok(format!("User:{name}")),
    }
}

fn parse_prefix(text: &str) -> Result<String, String> {
    if text.is_empty() || text.ends_with('*') {
        return Err("give the start of the names, without '*'".to_owned());
    }
    Ok(text.to_owned())
}

/// Parses `--host`. A host name is refused: brokers would store it, and it would match no client.
fn parse_host(text: &str) -> Result<String, String> {
    let address = text.split_once('/').map_or(text, |it| it.0);
    if text != "*" && address.parse::<IpAddr>().is_err() {
        return Err("expected an IP address or a range; ACLs do not match host names".to_owned());
    }
    Ok(text.to_owned())
}

fn parse_operation(text: &str) -> Result<Operation, String> {
    Operation::of_name(text).ok_or_else(|| format!("expected one of {}", names(Operation::ALL)))
}

fn names(operations: &[Operation]) -> String {
    let names: Vec<&str> = operations.iter().map(|it| it.name()).collect();
    names.join(", ")
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Flags {
        #[command(flatten)]
        selection: Selection,
    }

    fn check(flags: &str) -> Result<String, String> {
        let line = format!("grant --user a {flags}");
        let parsed = Flags::try_parse_from(line.split(' ')).map_err(|it| it.to_string())?;
        let acls = parsed.selection.acls().map_err(|it| it.message)?;
        let acls = acls
            .iter()
            .map(|it| format!("{}:{}", it.name, it.operation));
        Ok(acls.collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn the_sets_are_those_of_kafkas_tool() {
        for (flags, expected) in [
            ("--producer --topic t", "t:Write t:Create t:Describe"),
            (
                "--producer --topic t --transactional-id-prefix x",
                "t:Write t:Create t:Describe x:Write x:Describe",
            ),
            ("--consumer --topic t --group g", "t:Read t:Describe g:Read"),
            (
                "--producer --consumer --topic t --group g",
                "t:Read t:Write t:Create t:Describe g:Read",
            ),
            (
                "--cluster --operation alter,describe-configs",
                "kafka-cluster:Alter kafka-cluster:DescribeConfigs",
            ),
        ] {
            assert_eq!(check(flags).as_deref(), Ok(expected), "{flags}");
        }
    }

    #[test]
    fn acls_that_would_have_no_effect_are_refused() {
        for (flags, expected) in [
            ("--producer", "name a resource"),
            ("--topic t", "no operation is selected for the Topic"),
            ("--consumer --topic t", "needs a group"),
            ("--consumer --group g", "need a topic"),
            ("--producer --topic t --group g", "for the Group"),
            ("--group g --operation Write", "has no operation Write"),
            ("--producer --topic-prefix t*", "without '*'"),
            ("--producer --topic t --host db1", "host names"),
            (
                "--producer --topic t --host 10.0.0.0/33",
                "no address range",
            ),
        ] {
            let refusal = check(flags).expect_err(flags);

            assert!(refusal.contains(expected), "{flags}: {refusal}");
        }
    }
}
