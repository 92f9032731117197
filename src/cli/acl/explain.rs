//! `thalweg acl explain`: decides actions with the broker's ACLs and the broker's own code.

use std::net::{IpAddr, Ipv4Addr};

use clap::Args;
use serde_json::{Value, json};

use super::selection::{Operations, Pattern, Resources, parse_principal};
use super::{describe, json_acl};
use crate::arguments::{Broker, Output};
use crate::{Failure, print_line};
use thalweg_access::acl::{Acls, Action, Decision, Operation, ResourceType};
use thalweg_base::failure::FAILED;
use thalweg_client::Connector;

const SETTINGS_NOTE: &str = "Only ACLs are considered. The broker's settings may allow more: \
    super.users may do everything, and allow.everyone.if.no.acl.found=true opens resources that \
    have no ACL at all.";
const HOSTS_NOTE: &str = "ACLs for certain hosts were left out: give the client's address with \
    --host.";

/// Flags of `acl explain`.
#[derive(Args, Debug)]
pub struct Explain {
    /// A user name, or the subject of a client certificate.
    #[arg(long, visible_alias = "principal", value_name = "NAME")]
    #[arg(value_parser = parse_principal)]
    user: String,
    #[command(flatten)]
    operations: Operations,
    #[command(flatten)]
    resources: Resources,
    /// The client's IP address [default: only ACLs for any host count].
    #[arg(long, value_name = "ADDRESS")]
    host: Option<IpAddr>,
    #[command(flatten)]
    broker: Broker,
}

pub(super) fn run(options: &Explain, connector: &Connector) -> Result<u8, Failure> {
    let resources = options.resources.patterns();
    let actions = actions(&options.operations, &resources)?;
    let mut acls = Acls::default();
    let mut has_skipped_hosts = false;
    for acl in describe(&resources, &options.broker.admin(connector))? {
        let is_of_user = [options.user.as_str(), "User:*"].contains(&&*acl.principal);
        has_skipped_hosts |= options.host.is_none() && is_of_user && &*acl.host != "*";
        acls.insert(acl);
    }
    let host = options.host.unwrap_or(Ipv4Addr::UNSPECIFIED.into());
    let decide = |action: &Action<'_>| acls.decide(&options.user, host, *action);
    if options.broker.output == Output::Json {
        let decisions = actions.iter().map(|it| json_decision(it, decide(it)));
        print_line(Value::from_iter(decisions))?;
    } else {
        for action in &actions {
            print_line(describe_decision(&options.user, action, decide(action)))?;
        }
        if has_skipped_hosts {
            print_line(HOSTS_NOTE)?;
        }
        print_line(SETTINGS_NOTE)?;
    }
    let is_denied = !actions.iter().all(|it| is_allowed(decide(it)));
    let has_failed = is_denied && !options.operations.is_empty();
    Ok(if has_failed { FAILED } else { 0 })
}

/// Returns the actions to decide. No operation, or `All`, stands for each one of the resource.
fn actions<'a>(selected: &Operations, on: &[Pattern<'a>]) -> Result<Vec<Action<'a>>, Failure> {
    selected.check(on)?;
    let mut actions = Vec::new();
    for Pattern { resource, name, .. } in on {
        let mut operations = resource.operations().to_vec();
        if !selected.is_empty() && !selected.operation.contains(&Operation::All) {
            operations = selected.on(*resource)?;
            // A producer works without Create, unless its topic does not exist yet.
            operations.retain(|it| *it != Operation::Create || selected.operation.contains(it));
        }
        actions.extend(operations.iter().map(|it| it.on(*resource, name)));
    }
    Ok(actions)
}

fn is_allowed(decision: Decision<'_>) -> bool {
    matches!(decision, Decision::AllowedBy(_))
}

fn describe_decision(principal: &str, action: &Action<'_>, decision: Decision<'_>) -> String {
    let missing = match decision {
        Decision::AllowedBy(acl) => return format!("{action}: allowed\n  by: {acl}"),
        Decision::DeniedBy(acl) => return format!("{action}: denied\n  by: {acl}"),
        Decision::NoMatch => "no ACL allows it",
        Decision::NoAcl => "the resource has no ACL at all",
    };
    let name = for_shell(action.name);
    let resource = match action.resource {
        ResourceType::Topic => format!("--topic {name}"),
        ResourceType::Group => format!("--group {name}"),
        ResourceType::TransactionalId => format!("--transactional-id {name}"),
        // The flags select none of the other types.
        _ => "--cluster".to_owned(),
    };
    let user = for_shell(principal.strip_prefix("User:").unwrap_or(principal));
    format!(
        "{action}: denied, {missing}\n  missing: thalweg acl grant --user {user} --operation {} \
         {resource}",
        action.operation
    )
}

fn json_decision(action: &Action<'_>, decision: Decision<'_>) -> Value {
    let (reason, acl) = match decision {
        Decision::AllowedBy(acl) => ("allowed", Some(acl)),
        Decision::DeniedBy(acl) => ("denied", Some(acl)),
        Decision::NoMatch => ("no_matching_acl", None),
        Decision::NoAcl => ("no_acl", None),
    };
    json!({
        "operation": action.operation.name(),
        "resourceType": action.resource.name(),
        "name": action.name,
        "allowed": is_allowed(decision),
        "reason": reason,
        "acl": acl.map(json_acl),
    })
}

/// Quotes `word` if a shell would change it.
fn for_shell(word: &str) -> String {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "._-=,@:".contains(letter);
    if word.chars().all(is_plain) {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}
