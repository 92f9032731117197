//! `thalweg acl`: grants, lists, revokes and explains ACLs.
//!
//! `selection` turns flags into ACLs, and `explain` decides an action as the broker does.

mod explain;
mod selection;

use clap::Subcommand;
use serde_json::{Value, json};

use super::arguments::{Broker, Output};
use super::table::Table;
use super::{Failure, help_texts, print_line};
use selection::{Pattern, parse_principal};
use thalweg_access::acl::{Acl, AclFilter, PatternFilter};
use thalweg_client::{Admin, Connector};

pub use explain::Explain;
pub use selection::{Operations, Resources, Selection};

#[derive(Debug, Subcommand)]
pub enum AclCommand {
    /// Add ACLs: all that a producer or consumer needs, or single operations.
    #[command(
        after_help = "Examples:\n  thalweg acl grant --user alice --producer --topic orders\n  \
        thalweg acl grant --user bob --consumer --topic-prefix eu. --group billing\n  \
        thalweg acl grant --user bob --deny --operation Read --topic eu.salaries"
    )]
    Grant {
        #[command(flatten)]
        selection: Selection,
        #[command(flatten)]
        broker: Broker,
    },
    /// List all ACLs, or those that apply to a user or to resources.
    #[command(after_help = "Example:\n  thalweg acl list --topic orders")]
    List {
        /// Only the ACLs of this user, and those of all users.
        #[arg(long, visible_alias = "principal", value_name = "NAME")]
        #[arg(value_parser = parse_principal)]
        user: Option<String>,
        #[command(flatten)]
        resources: Resources,
        #[command(flatten)]
        broker: Broker,
    },
    /// Remove the ACLs that `grant` adds with the same flags; without --host, those of any host.
    #[command(
        after_help = "Examples:\n  thalweg acl revoke --user alice --producer --topic orders\n  \
        thalweg acl revoke --user alice --all"
    )]
    Revoke {
        #[command(flatten)]
        selection: Selection,
        /// Every operation, and every resource unless some are named. Denials are removed only
        /// with --deny.
        #[arg(long, conflicts_with_all = ["producer", "consumer", "operation"])]
        all: bool,
        #[command(flatten)]
        broker: Broker,
    },
    /// Show whether a user may do something, with the ACL that decides it or the missing one.
    ///
    /// Exits with 1 if a requested operation is denied. Without operations, shows all of them.
    #[command(
        after_help = help_texts::ACL_EXPLAIN
    )]
    Explain(Explain),
}

/// Runs an `acl` subcommand.
pub fn run(command: &AclCommand, connector: &Connector) -> Result<u8, Failure> {
    match command {
        AclCommand::Grant { selection, broker } => grant(selection, broker, connector),
        AclCommand::List {
            user,
            resources,
            broker,
        } => list(user.as_deref(), resources, broker, connector),
        AclCommand::Revoke {
            selection,
            all,
            broker,
        } => revoke(&revoked(selection, *all)?, broker, connector),
        AclCommand::Explain(options) => return explain::run(options, connector),
    }
    .map(|()| 0)
}

fn grant(selection: &Selection, broker: &Broker, connector: &Connector) -> Result<(), Failure> {
    let acls = selection.acls()?;
    broker.admin(connector).create_acls(&acls)?;
    print(Some("Added"), &acls, broker.output)
}

fn list(
    user: Option<&str>,
    resources: &Resources,
    broker: &Broker,
    connector: &Connector,
) -> Result<(), Failure> {
    let mut acls = describe(&resources.patterns(), &broker.admin(connector))?;
    acls.retain(|acl| user.is_none_or(|user| [user, "User:*"].contains(&&*acl.principal)));
    print(None, &acls, broker.output)
}

/// Returns the ACLs that apply to any of the resources, or all if none is given, sorted.
fn describe(resources: &[Pattern<'_>], admin: &Admin) -> Result<Vec<Acl>, Failure> {
    let resources = resources.iter().map(|it| (it.resource, it.name));
    admin.describe_acls(&resources.collect::<Vec<_>>())
}

/// Returns the filters for the ACLs that `revoke` removes.
fn revoked(selection: &Selection, all: bool) -> Result<Vec<AclFilter>, Failure> {
    let patterns = selection.patterns();
    if !all {
        selection.operations.check(&patterns)?;
    }
    let mut filters = Vec::new();
    for on in or_any(&patterns) {
        let operations = match on {
            Some(on) if !all => selection.operations.on(on.resource)?,
            _ => Vec::new(),
        };
        for operation in or_any(&operations) {
            for principal in &selection.user {
                filters.extend(or_any(&selection.host).map(|host| AclFilter {
                    resource: on.map(|it| it.resource),
                    pattern: on.map_or(PatternFilter::Any, |it| PatternFilter::Only(it.pattern)),
                    name: on.map(|it| it.name.into()),
                    principal: Some(principal.as_str().into()),
                    host: host.map(|it| it.as_str().into()),
                    operation: operation.copied(),
                    permission: Some(selection.permission()),
                }));
            }
        }
    }
    Ok(filters)
}

fn revoke(filters: &[AclFilter], broker: &Broker, connector: &Connector) -> Result<(), Failure> {
    let acls = broker.admin(connector).delete_acls(filters)?;
    if acls.is_empty() {
        return Err(Failure::failed(
            "no ACL matches, so none was removed; `thalweg acl list` shows the existing ACLs",
        ));
    }
    print(Some("Removed"), &acls, broker.output)
}

/// Yields each of `values`, or one `None`, which matches anything in a filter, if there are none.
fn or_any<T>(values: &[T]) -> impl Iterator<Item = Option<&T>> {
    let any = values.is_empty().then_some(None);
    values.iter().map(Some).chain(any)
}

fn json_acl(acl: &Acl) -> Value {
    json!({
        "principal": &*acl.principal,
        "permission": acl.permission.name(),
        "operation": acl.operation.name(),
        "resourceType": acl.resource.name(),
        "patternType": acl.pattern.name(),
        "name": &*acl.name,
        "host": &*acl.host,
    })
}

/// Prints `acls`. As text, they follow a line that says what was `done` with them.
fn print(done: Option<&str>, acls: &[Acl], output: Output) -> Result<(), Failure> {
    if output == Output::Json {
        return print_line(Value::from_iter(acls.iter().map(json_acl)));
    }
    let headings = "principal permission operation resource pattern name host";
    let mut table = Table::new(&headings.split(' ').collect::<Vec<_>>());
    for acl in acls {
        let cells = [
            &acl.principal,
            acl.permission.name(),
            acl.operation.name(),
            acl.resource.name(),
            acl.pattern.name(),
            &acl.name,
            &acl.host,
        ];
        table.row(cells.map(|it| it.escape_debug().to_string()).to_vec());
    }
    match (done, acls.len()) {
        (None, _) => print_line(table),
        (Some(done), 1) => print_line(format_args!("{done} 1 ACL:\n{table}")),
        (Some(done), count) => print_line(format_args!("{done} {count} ACLs:\n{table}")),
    }
}
