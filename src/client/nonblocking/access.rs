//! The requests that read and change ACLs and client quotas, and list users.

use std::collections::BTreeSet;

use super::routing::Client;
use super::tasks::{check_all, check_code};
use crate::admin::acls;
use crate::responses::{Entries, first_error};
use crate::{requests, text};
use thalweg_access::acl::Acl;
use thalweg_base::failure::Failure;
use thalweg_wire::ErrorCode;
use thalweg_wire::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use thalweg_wire::messages::{AlterClientQuotasRequest, DescribeClientQuotasRequest};

/// The most ACLs in one request.
const ACLS_PER_REQUEST: usize = 1_000;

/// The type and name of each part of a quota's entity, sorted. No name stands for the default.
pub type Entity = Vec<(String, Option<String>)>;

impl Client<'_> {
    /// Returns all ACLs, or `None` if the cluster has no authorizer.
    pub async fn describe_acls(&mut self) -> Result<Option<Vec<Acl>>, Failure> {
        let response = self.call(1..=3, acls::description(None)).await?;
        if response.error_code == ErrorCode::SecurityDisabled.code() {
            return Ok(None);
        }
        let what = format_args!("listing the ACLs of {}", self.side);
        check_code(response.error_code, response.error_message.as_deref(), what)?;
        acls::described(&response).map(Some)
    }

    /// Creates ACLs, and returns a failure for each that is refused.
    pub async fn create_acls(&mut self, acls: &[Acl]) -> Result<Vec<Failure>, Failure> {
        let mut refusals = Vec::new();
        for acls in acls.chunks(ACLS_PER_REQUEST) {
            let response = self.call(1..=3, acls::creation(acls)).await?;
            for (acl, it) in acls.iter().zip(response.outcomes()) {
                let what = format_args!("creating the ACL {acl}");
                refusals.extend(check_code(it.code, it.message, what).err());
            }
        }
        Ok(refusals)
    }

    pub async fn delete_acls(&mut self, acls: &[Acl]) -> Result<(), Failure> {
        for acls in acls.chunks(ACLS_PER_REQUEST) {
            let filters = Vec::from_iter(acls.iter().map(acls::filter_of));
            let response = self.call(1..=3, acls::deletion(&filters)).await?;
            for (acl, it) in acls.iter().zip(&response.filter_results) {
                let of_matches = it.matching_acls.iter().map(|it| it.error_code);
                let code = first_error([it.error_code].into_iter().chain(of_matches));
                let what = format_args!("removing the ACL {acl}");
                check_code(code, it.error_message.as_deref(), what)?;
            }
        }
        Ok(())
    }

    /// Returns the entity, the key and the value of each quota.
    pub async fn describe_quotas(&mut self) -> Result<Vec<(Entity, String, f64)>, Failure> {
        let request = DescribeClientQuotasRequest::default();
        let response = self.call(0..=1, request).await?;
        let what = format_args!("listing the quotas of {}", self.side);
        check_code(response.error_code, response.error_message.as_deref(), what)?;
        let mut quotas = Vec::new();
        for entry in response.entries.iter().flatten() {
            let mut entity = Vec::from_iter(entry.entity.iter().map(|part| {
                let name = part.entity_name.as_deref().map(str::to_owned);
                (part.entity_type.to_string(), name)
            }));
            entity.sort_unstable();
            let values = entry.values.iter();
            quotas.extend(values.map(|it| (entity.clone(), it.key.to_string(), it.value)));
        }
        Ok(quotas)
    }

    /// Sets one key of a quota, or removes it if there is no value. `what` names the change.
    pub async fn alter_quota(
        &mut self,
        (entity, key): (&Entity, &str),
        value: Option<f64>,
        validate_only: bool,
        what: &str,
    ) -> Result<(), Failure> {
        let entity = entity.iter().map(|(kind, name)| {
            EntityData::default()
                .with_entity_type(text(kind))
                .with_entity_name(name.as_deref().map(text))
        });
        let operation = OpData::default()
            .with_key(text(key))
            .with_value(value.unwrap_or_default())
            .with_remove(value.is_none());
        let entry = EntryData::default()
            .with_entity(entity.collect())
            .with_ops(vec![operation]);
        let request = AlterClientQuotasRequest::default()
            .with_entries(vec![entry])
            .with_validate_only(validate_only);
        check_all(&self.call(0..=1, request).await?, what)
    }

    /// Returns the names of the users that have SCRAM credentials.
    pub async fn describe_users(&mut self) -> Result<BTreeSet<String>, Failure> {
        let response = self.call(0..=0, requests::describe_users()).await?;
        let what = format_args!("listing the users of {}", self.side);
        check_code(response.error_code, response.error_message.as_deref(), what)?;
        let users = response.results.iter();
        Ok(users.map(|it| it.user.to_string()).collect())
    }
}
