//! The table of request types by users' rights.
//!
//! Its rows are the requests of `requests` and those below, and every API that Thalweg serves must
//! have one. Its columns are users: without an ACL, with each single ACL, with all but each one,
//! and with the combinations that some requests need. Nothing in it is random.

use std::collections::BTreeSet;

use clap::ValueEnum;
use serde_json::json;
use thalweg_wire::disabled::DisabledApi;
use thalweg_wire::versions::{APIS, find};

use super::acls::{
    ALTER, ALTER_CONFIGS, Acl, CLUSTER, CLUSTER_ACTION, CREATE, DELETE, DENY, DESCRIBE,
    DESCRIBE_CONFIGS, GROUP, IDEMPOTENT_WRITE, READ, TOPIC, TRANSACTIONAL_ID, USERS, WRITE,
};
use super::answer::Detail;
use super::case::{Case, Choices, Generator, Step, generator};
use super::player::password;
use super::requests;
use super::schema::Schemas;

/// How much of the table is played.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Extent {
    /// The newest version of each request, by the users with few ACLs
    Newest,
    /// Every version and form of each request, by all users
    Whole,
}

/// The user who gets the ACLs of each column in turn.
pub const USER: &str = USERS[1];
/// The most items of a generator's choice, which are the types of config resources.
const FORMS: usize = 5;
/// A node that neither cluster has, so that an allowed request changes nothing.
const UNKNOWN_NODE: i32 = 9_999;

/// A resource type and an operation.
type Right = (i8, i8);

#[rustfmt::skip]
const RIGHTS: &[Right] = &[
    (TOPIC, READ), (TOPIC, WRITE), (TOPIC, CREATE), (TOPIC, DELETE), (TOPIC, ALTER),
    (TOPIC, DESCRIBE), (TOPIC, DESCRIBE_CONFIGS), (TOPIC, ALTER_CONFIGS),
    (GROUP, READ), (GROUP, DELETE), (GROUP, DESCRIBE), (GROUP, DESCRIBE_CONFIGS),
    (GROUP, ALTER_CONFIGS),
    (CLUSTER, CREATE), (CLUSTER, ALTER), (CLUSTER, DESCRIBE), (CLUSTER, CLUSTER_ACTION),
    (CLUSTER, DESCRIBE_CONFIGS), (CLUSTER, ALTER_CONFIGS), (CLUSTER, IDEMPOTENT_WRITE),
    (TRANSACTIONAL_ID, WRITE), (TRANSACTIONAL_ID, DESCRIBE),
];

const COMBINATIONS: &[&[Right]] = &[
    &[(GROUP, READ), (TOPIC, READ)],
    &[(GROUP, READ), (TOPIC, DESCRIBE)],
    &[(GROUP, DESCRIBE), (TOPIC, DESCRIBE)],
    &[(GROUP, DELETE), (TOPIC, READ)],
    &[(TOPIC, CREATE), (TOPIC, DESCRIBE)],
    &[(TOPIC, CREATE), (TOPIC, DESCRIBE_CONFIGS)],
    &[(CLUSTER, DESCRIBE), (TOPIC, DESCRIBE)],
    &[(TRANSACTIONAL_ID, DESCRIBE), (TOPIC, DESCRIBE)],
    &[(TRANSACTIONAL_ID, WRITE), (TOPIC, WRITE)],
    &[(TRANSACTIONAL_ID, WRITE), (GROUP, READ)],
    &[(TRANSACTIONAL_ID, WRITE), (GROUP, READ), (TOPIC, READ)],
    RIGHTS,
];

/// The name of the requests that no ACL governs.
pub const FOR_EVERYONE: &str = "for everyone";

/// The APIs that the random cases leave out.
const GENERATORS: &[Generator] = &[
    generator("UnregisterBroker", "unknown", |case| {
        case.send(json!({"BrokerId": UNKNOWN_NODE}))
    }),
    generator("AddRaftVoter", "unknown", voter),
    generator("RemoveRaftVoter", "unknown", voter),
    generator("UnregisterController", "unknown", |case| {
        let request = json!({"ControllerId": UNKNOWN_NODE});
        case.send_with("request", Detail::Refusals, request);
    }),
    generator("AlterReplicaLogDirs", "unknown", |case| {
        let topics = json!([{"Name": "a1", "Partitions": [0]}]);
        case.send(json!({"Dirs": [{"Path": "/nowhere", "Topics": topics}]}));
    }),
    generator("InitializeShareGroupState", "invalid", share_state),
    generator("ReadShareGroupState", "invalid", share_state),
    generator("WriteShareGroupState", "invalid", share_state),
    generator("DeleteShareGroupState", "invalid", share_state),
    generator("ReadShareGroupStateSummary", "invalid", share_state),
    generator("StreamsGroupTopologyDescriptionUpdate", "unknown", |case| {
        let request = json!({"GroupId": "a1", "MemberId": "nobody"});
        case.send_with("request", Detail::Refusals, request);
    }),
    generator("ApiVersions", FOR_EVERYONE, |case| {
        let request = json!({"ClientSoftwareName": "a", "ClientSoftwareVersion": "1"});
        case.send_with("request", Detail::Refusals, request);
    }),
    generator("SaslHandshake", FOR_EVERYONE, log_in_again),
    generator("SaslAuthenticate", FOR_EVERYONE, log_in_again),
    generator("CreateDelegationToken", FOR_EVERYONE, token),
    generator("RenewDelegationToken", FOR_EVERYONE, token),
    generator("ExpireDelegationToken", FOR_EVERYONE, token),
    generator("DescribeDelegationToken", FOR_EVERYONE, token),
];

/// One user's rights.
pub struct Column {
    pub name: String,
    pub acls: Vec<Acl>,
}

/// One form of a request, in one version.
pub struct Row {
    pub generator: &'static Generator,
    pub version: i16,
    pub form: usize,
}

pub fn columns(extent: Extent) -> Vec<Column> {
    let singles = RIGHTS.iter().map(std::slice::from_ref);
    let few = [&[][..]].into_iter().chain(singles);
    let few = few.chain(COMBINATIONS.iter().copied());
    let mut all = Vec::from_iter(few.map(|it| Vec::from_iter(it.iter().map(allow))));
    if extent == Extent::Whole {
        all.extend(RIGHTS.iter().map(all_but));
    }
    let named = all.into_iter().enumerate().map(|(number, acls)| Column {
        name: format!("column {number}"),
        acls,
    });
    named.collect()
}

fn allow(&(resource_type, operation): &Right) -> Acl {
    let name = match resource_type {
        CLUSTER => "kafka-cluster",
        _ => "*",
    };
    Acl::allow(USER, operation, resource_type, name)
}

/// Returns all ACLs but one. An operation that others imply is denied instead.
fn all_but(missing: &Right) -> Vec<Acl> {
    let mut acls = Vec::from_iter(RIGHTS.iter().filter(|it| *it != missing).map(allow));
    if [DESCRIBE, DESCRIBE_CONFIGS].contains(&missing.1) {
        acls.push(Acl {
            permission: DENY,
            ..allow(missing)
        });
    }
    acls
}

/// Returns the distinct requests, in the versions that both brokers serve.
///
/// # Errors
/// If Thalweg serves an API that has no row.
pub fn rows(extent: Extent, schemas: &Schemas) -> Result<Vec<Row>, String> {
    let mut rows = Vec::new();
    for generator in generators() {
        let request = schemas.request(generator.api);
        let disabled = DisabledApi::find(request.key).map(DisabledApi::versions);
        let ours = find(request.key).map(|api| api.advertised).or(disabled);
        let ours = ours.ok_or(format!("{} is not served", generator.api))?;
        let versions = request.versions.clone().rev();
        let versions = versions.filter(|it| ours.contains(*it));
        let count = match extent {
            Extent::Newest => 1,
            Extent::Whole => usize::MAX,
        };
        let mut known = BTreeSet::new();
        for version in versions.take(count) {
            let forms = (0..FORMS).map(|form| Row {
                generator,
                version,
                form,
            });
            rows.extend(forms.filter(|row| known.insert(row.requests())));
        }
    }
    match &without_row(rows.iter().map(|row| row.generator))[..] {
        [] => Ok(rows),
        missing => Err(format!("the table has no row for {}", missing.join(", "))),
    }
}

fn generators() -> impl Iterator<Item = &'static Generator> {
    requests::generators().into_iter().chain(GENERATORS)
}

/// Returns the APIs of Thalweg that none of `generators` is for.
fn without_row<'a>(generators: impl Iterator<Item = &'a Generator>) -> Vec<String> {
    let covered = BTreeSet::from_iter(generators.map(|it| it.api));
    let served = APIS.iter().map(|api| format!("{:?}", api.key));
    let served = served.chain(DisabledApi::ALL.iter().map(|api| format!("{api:?}")));
    served.filter(|it| !covered.contains(it.as_str())).collect()
}

impl Row {
    pub fn case(&self, time: i64) -> Case {
        let choices = Choices::Form(self.form);
        Case::new(self.generator, self.version, USER, time, choices)
    }

    /// Returns what the user sends, by which equal forms are found. The table's ACLs apply to all
    /// names, so the resources `b1` and `b5` count as `a1` and `a5`.
    fn requests(&self) -> Vec<String> {
        let steps = self.case(0).steps.into_iter();
        let texts = steps.filter_map(|step| match step {
            Step::Call(it) if it.user == USER => Some(format!("{} {}", it.version, it.body)),
            _ => None,
        });
        let alike = texts.map(|it| it.replace("\"b1\"", "\"a1\"").replace("\"b5\"", "\"a5\""));
        alike.collect()
    }
}

fn voter(case: &mut Case) {
    case.send(json!({"ClusterId": "another", "VoterId": UNKNOWN_NODE}));
}

/// Names a partition that cannot exist, so that Kafka stores nothing.
fn share_state(case: &mut Case) {
    let topics = json!([{"Partitions": [{"Partition": -1}]}]);
    let request = json!({"GroupId": "a1", "Topics": topics});
    case.send_with("request", Detail::Refusals, request);
}

/// Re-authenticates (KIP-368), which needs version 1 of the handshake.
fn log_in_again(case: &mut Case) {
    let (handshake, token) = (
        ("SaslHandshake", 1),
        format!("\0{USER}\0{}", password(USER)),
    );
    let version = match case.api {
        "SaslAuthenticate" => case.version,
        _ => 1,
    };
    let (mechanism, detail) = (json!({"Mechanism": "PLAIN"}), Detail::Everything);
    // Kafka refuses a second re-authentication of a connection within a second.
    case.steps.push(Step::Disconnect(USER));
    case.call(USER, handshake, "handshake", detail, mechanism);
    let (api, request) = (("SaslAuthenticate", version), json!({"AuthBytes": token}));
    case.call(USER, api, "token", detail, request);
}

/// Neither broker has delegation tokens enabled.
fn token(case: &mut Case) {
    let request = match case.api {
        "CreateDelegationToken" => json!({"OwnerPrincipalType": null, "OwnerPrincipalName": null}),
        _ => json!({}),
    };
    case.send_with("request", Detail::Everything, request);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_served_api_needs_a_row_and_has_one() {
        let without_fetch = generators().filter(|it| it.api != "Fetch");

        assert_eq!(without_row(generators()), [""; 0]);
        assert_eq!(without_row(without_fetch), ["Fetch"]);
    }
}
