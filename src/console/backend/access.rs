//! The routes of users and ACLs.

use serde_json::{Value, json};

use crate::api::ApiError;
use thalweg_access::Secret;
use thalweg_access::acl::{Acl, Operation, PatternType, Permission, ResourceType};
use thalweg_access::sasl::ITERATIONS;
use thalweg_base::failure::Cause;
use thalweg_client::admin::acls::filter_of;
use thalweg_wire::ErrorCode;

use super::api_error;
use super::body::{Body, invalid};
use thalweg_client::Admin;
use thalweg_client::admin::users::{PASSWORD_BYTES_MAX, check_name, mechanism_name};

const ACL_FIELDS: [&str; 7] = [
    "principal",
    "host",
    "operation",
    "permission",
    "resource_type",
    "pattern_type",
    "resource",
];

pub(super) fn users(admin: &Admin) -> Result<Value, ApiError> {
    let users = admin.describe_users().map_err(api_error)?;
    let rows = users.iter().map(|it| {
        let mechanisms = it.credential_infos.iter().map(mechanism_name);
        json!({"name": it.user.as_str(), "mechanisms": mechanisms.collect::<Value>()})
    });
    Ok(json!({"rows": rows.collect::<Value>()}))
}

pub(super) fn add_user(body: &Body, admin: &Admin) -> Result<Value, ApiError> {
    body.allow_only(&["name", "password"])?;
    let name = body.text("name")?;
    let password = body.text("password").ok();
    let password = password.filter(|it| it.len() <= PASSWORD_BYTES_MAX);
    let expected = || invalid("password", &format!("1 to {PASSWORD_BYTES_MAX} bytes"));
    let password = Secret::new(password.ok_or_else(expected)?);
    let add = || {
        check_name(name)?;
        let mut client = admin.connect()?;
        client.set_password(name, &password, None, *ITERATIONS.start())
    };
    let mechanisms = add().map_err(api_error)?;
    Ok(json!({"name": name, "mechanisms": mechanisms}))
}

pub(super) fn remove_user(body: &Body, admin: &Admin) -> Result<Value, ApiError> {
    body.allow_only(&["name"])?;
    let name = body.text("name")?;
    admin.delete_user(name).map_err(api_error)?;
    Ok(json!({ "name": name }))
}

pub(super) fn acls(admin: &Admin) -> Result<Value, ApiError> {
    let acls = match admin.describe_acls(&[]) {
        Err(failure) if failure.cause == Cause::Broker(ErrorCode::SecurityDisabled.code()) => None,
        other => Some(other.map_err(api_error)?),
    };
    let rows: Value = acls.iter().flatten().map(row).collect();
    Ok(json!({"is_enabled": acls.is_some(), "rows": rows}))
}

pub(super) fn add_acl(body: &Body, admin: &Admin) -> Result<Value, ApiError> {
    let acl = parse_acl(body)?;
    acl.validate().map_err(ApiError::bad_request)?;
    (admin.create_acls(std::slice::from_ref(&acl))).map_err(api_error)?;
    Ok(row(&acl))
}

/// Removes exactly one ACL: no field is a wildcard of the filter.
pub(super) fn remove_acl(body: &Body, admin: &Admin) -> Result<Value, ApiError> {
    let acl = parse_acl(body)?;
    let filter = filter_of(&acl);
    let removed = admin.delete_acls(&[filter]).map_err(api_error)?;
    let absent = || ApiError::not_found("there is no such ACL");
    removed.first().map(row).ok_or_else(absent)
}

fn row(acl: &Acl) -> Value {
    json!({
        "principal": &*acl.principal,
        "host": &*acl.host,
        "operation": acl.operation.name(),
        "permission": acl.permission.name(),
        "resource_type": acl.resource.name(),
        "pattern_type": acl.pattern.name(),
        "resource": &*acl.name,
    })
}

fn parse_acl(body: &Body) -> Result<Acl, ApiError> {
    body.allow_only(&ACL_FIELDS)?;
    Ok(Acl {
        resource: choice(
            body,
            "resource_type",
            ResourceType::ALL,
            ResourceType::of_name,
        )?,
        pattern: choice(body, "pattern_type", PatternType::ALL, PatternType::of_name)?,
        name: body.text("resource")?.into(),
        principal: body.text("principal")?.into(),
        host: body.text("host")?.into(),
        operation: choice(body, "operation", Operation::ALL, Operation::of_name)?,
        permission: choice(body, "permission", Permission::ALL, Permission::of_name)?,
    })
}

/// Reads a field whose value is the name of one of `all`.
fn choice<T: ToString>(
    body: &Body,
    field: &str,
    all: &[T],
    of_name: fn(&str) -> Option<T>,
) -> Result<T, ApiError> {
    body.text(field).ok().and_then(of_name).ok_or_else(|| {
        let names: Vec<String> = all.iter().map(T::to_string).collect();
        invalid(field, &format!("one of {}", names.join(", ")))
    })
}
