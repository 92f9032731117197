//! `thalweg acl`: grants, lists, revokes and explains ACLs.
//!
//! `selection` turns flags into ACLs, and `explain` decides an action as the broker does.

mod explain;
mod selection;

use clap::Subcommand;
use serde_json::{Value, json};

use super::arguments::{Broker, Output};
use super::client::{Client, check, text};
use super::table::Table;
use super::{Failure, print_line};
use selection::{Pattern, parse_principal};
use thalweg_access::acl::{
    Acl, AclFilter, Operation, PatternFilter, PatternType, Permission, ResourceType,
};
use thalweg_wire::messages::create_acls_request::AclCreation;
use thalweg_wire::messages::delete_acls_request::DeleteAclsFilter;
use thalweg_wire::messages::{CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest};

pub use explain::Explain;
pub use selection::{Operations, Resources, Selection};

/// The code that matches every value in a filter.
const ANY: i8 = 1;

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
        after_help = "Example:\n  thalweg acl explain --user alice --producer --topic orders"
    )]
    Explain(Explain),
}

/// Runs an `acl` subcommand.
pub fn run(command: &AclCommand) -> Result<u8, Failure> {
    match command {
        AclCommand::Grant { selection, broker } => grant(selection, broker),
        AclCommand::List {
            user,
            resources,
            broker,
        } => list(user.as_deref(), resources, broker),
        AclCommand::Revoke {
            selection,
            all,
            broker,
        } => revoke(&revoked(selection, *all)?, broker),
        AclCommand::Explain(options) => return explain::run(options),
    }
    .map(|()| 0)
}

fn grant(selection: &Selection, broker: &Broker) -> Result<(), Failure> {
    let acls = selection.acls()?;
    create(&acls, broker)?;
    print(Some("Added"), &acls, broker.output)
}

pub(super) fn create(acls: &[Acl], broker: &Broker) -> Result<(), Failure> {
    let creations = acls.iter().map(|acl| {
        AclCreation::default()
            .with_resource_type(acl.resource.code())
            .with_resource_name(text(&acl.name))
            .with_resource_pattern_type(acl.pattern.code())
            .with_principal(text(&acl.principal))
            .with_host(text(&acl.host))
            .with_operation(acl.operation.code())
            .with_permission_type(acl.permission.code())
    });
    let request = CreateAclsRequest::default().with_creations(creations.collect());
    let (_, reply) = Client::connect(&broker.bootstrap_server)?.call(&request)?;
    for (result, acl) in reply.results.iter().zip(acls) {
        let message = result.error_message.as_deref();
        check(result.error_code, message, &format!("adding {acl}"))?;
    }
    Ok(())
}

fn list(user: Option<&str>, resources: &Resources, broker: &Broker) -> Result<(), Failure> {
    let mut acls = describe(&resources.patterns(), broker)?;
    acls.retain(|acl| user.is_none_or(|user| [user, "User:*"].contains(&&*acl.principal)));
    print(None, &acls, broker.output)
}

/// Returns all ACLs, sorted.
pub(super) fn describe_all(broker: &Broker) -> Result<Vec<Acl>, Failure> {
    describe(&[], broker)
}

/// Returns the ACLs that apply to any of the resources, or all if none is given, sorted.
fn describe(resources: &[Pattern<'_>], broker: &Broker) -> Result<Vec<Acl>, Failure> {
    let mut client = Client::connect(&broker.bootstrap_server)?;
    let mut acls = Vec::new();
    for wanted in or_any(resources) {
        let pattern = wanted.map_or(PatternFilter::Any, |_| PatternFilter::Match);
        let request = DescribeAclsRequest::default()
            .with_resource_type_filter(wanted.map_or(ANY, |it| it.resource.code()))
            .with_resource_name_filter(wanted.map(|it| text(it.name)))
            .with_pattern_type_filter(pattern.code())
            .with_principal_filter(None)
            .with_host_filter(None)
            .with_operation(ANY)
            .with_permission_type(ANY);
        let (_, reply) = client.call(&request)?;
        check(reply.error_code, reply.error_message.as_deref(), "the ACLs")?;
        for on in &reply.resources {
            for it in &on.acls {
                acls.push(decode(
                    [
                        on.resource_type,
                        on.pattern_type,
                        it.operation,
                        it.permission_type,
                    ],
                    [&on.resource_name, &it.principal, &it.host],
                )?);
            }
        }
    }
    acls.sort_unstable();
    acls.dedup();
    Ok(acls)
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

fn revoke(filters: &[AclFilter], broker: &Broker) -> Result<(), Failure> {
    let acls = delete(filters, broker)?;
    if acls.is_empty() {
        return Err(Failure::failed(
            "no ACL matches, so none was removed; `thalweg acl list` shows the existing ACLs",
        ));
    }
    print(Some("Removed"), &acls, broker.output)
}

/// Deletes the ACLs that match any filter, and returns them, sorted.
pub(super) fn delete(filters: &[AclFilter], broker: &Broker) -> Result<Vec<Acl>, Failure> {
    let filters = filters.iter().map(|filter| {
        DeleteAclsFilter::default()
            .with_resource_type_filter(filter.resource.map_or(ANY, ResourceType::code))
            .with_resource_name_filter(filter.name.as_deref().map(text))
            .with_pattern_type_filter(filter.pattern.code())
            .with_principal_filter(filter.principal.as_deref().map(text))
            .with_host_filter(filter.host.as_deref().map(text))
            .with_operation(filter.operation.map_or(ANY, Operation::code))
            .with_permission_type(filter.permission.map_or(ANY, Permission::code))
    });
    let request = DeleteAclsRequest::default().with_filters(filters.collect());
    let (_, reply) = Client::connect(&broker.bootstrap_server)?.call(&request)?;
    let what = "removing ACLs";
    let mut acls = Vec::new();
    for result in &reply.filter_results {
        check(result.error_code, result.error_message.as_deref(), what)?;
        for it in &result.matching_acls {
            check(it.error_code, it.error_message.as_deref(), what)?;
            acls.push(decode(
                [
                    it.resource_type,
                    it.pattern_type,
                    it.operation,
                    it.permission_type,
                ],
                [&it.resource_name, &it.principal, &it.host],
            )?);
        }
    }
    acls.sort_unstable();
    acls.dedup();
    Ok(acls)
}

/// Yields each of `values`, or one `None`, which matches anything in a filter, if there are none.
fn or_any<T>(values: &[T]) -> impl Iterator<Item = Option<&T>> {
    let any = values.is_empty().then_some(None);
    values.iter().map(Some).chain(any)
}

/// Builds an ACL from the fields of a response.
fn decode(
    [resource, pattern, operation, permission]: [i8; 4],
    [name, principal, host]: [&str; 3],
) -> Result<Acl, Failure> {
    let known = || {
        Some(Acl {
            resource: ResourceType::of_code(resource)?,
            pattern: PatternType::of_code(pattern)?,
            name: name.into(),
            principal: principal.into(),
            host: host.into(),
            operation: Operation::of_code(operation)?,
            permission: Permission::of_code(permission)?,
        })
    };
    let newer = "the broker has a kind of ACL that this release does not know; use kafka-acls.sh";
    known().ok_or_else(|| Failure::failed(newer))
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
