//! SCRAM credentials, client quotas and delegation tokens.

use serde_json::{Value, json};

use super::{call, with};
use crate::security::answer::Detail;
use crate::security::case::{Case, Generator, Step, generator};

pub const GENERATORS: &[Generator] = &[
    generator("AlterUserScramCredentials", "values", alter_credentials),
    generator(
        "DescribeUserScramCredentials",
        "users",
        describe_credentials,
    ),
    generator("AlterClientQuotas", "values", alter_quotas),
    generator("DescribeClientQuotas", "filters", describe_quotas),
    generator("CreateDelegationToken", "disabled", create_token),
    generator("RenewDelegationToken", "disabled", token),
    generator("ExpireDelegationToken", "disabled", token),
    generator("DescribeDelegationToken", "disabled", token),
];

fn upsertion(name: &str, mechanism: usize) -> Value {
    json!({
        "Name": name, "Mechanism": mechanism, "Iterations": 4096 * mechanism, "Salt": "salt",
        "SaltedPassword": "p".repeat(32 * mechanism),
    })
}

fn deletion(name: &str, mechanism: i8) -> Value {
    json!({"Name": name, "Mechanism": mechanism})
}

fn delete_credentials(case: &mut Case, names: &[&str]) {
    for mechanism in [1, 2] {
        let deletions = Value::from_iter(names.iter().map(|it| deletion(it, mechanism)));
        case.prepare(
            ("AlterUserScramCredentials", 0),
            json!({"Deletions": deletions}),
        );
    }
    case.steps.push(Step::Barrier);
}

fn alter_credentials(case: &mut Case) {
    let valid = upsertion("x", 1);
    let mut changes = vec![json!({}), json!({"Name": ""}), json!({"Name": "y,=y"})];
    changes.extend([0, 3].map(|it| json!({"Mechanism": it})));
    changes.extend([-1, 0, 4095, 16_385, 16_384].map(|it| json!({"Iterations": it})));
    for change in changes {
        call(
            case,
            &change.to_string(),
            json!({"Upsertions": [with(&valid, change)]}),
        );
    }
    for (label, deletions, upsertions) in [
        ("none", vec![], vec![]),
        (
            "twice",
            vec![],
            vec![upsertion("y", 1), upsertion("y", 1), upsertion("z", 2)],
        ),
        (
            "both mechanisms",
            vec![],
            vec![upsertion("y", 1), upsertion("y", 2)],
        ),
        (
            "deleted and set",
            vec![deletion("x", 1)],
            vec![upsertion("x", 2)],
        ),
        (
            "deleted twice",
            vec![deletion("x", 1), deletion("x", 1)],
            vec![],
        ),
        ("missing", vec![deletion("x", 2), deletion("w", 1)], vec![]),
        (
            "invalid deletions",
            vec![deletion("", 1), deletion("x", 0)],
            vec![],
        ),
        ("deleted", vec![deletion("z", 2)], vec![]),
    ] {
        call(
            case,
            label,
            json!({"Deletions": deletions, "Upsertions": upsertions}),
        );
    }
    case.steps.push(Step::Barrier);
    case.observe(
        ("DescribeUserScramCredentials", 0),
        Detail::Everything,
        json!({"Users": null}),
    );
    delete_credentials(case, &["x", "y", "z", "y,=y"]);
}

fn describe_credentials(case: &mut Case) {
    for upsertions in [
        vec![upsertion("x", 1), upsertion("y", 2)],
        vec![upsertion("x", 2)],
    ] {
        case.prepare(
            ("AlterUserScramCredentials", 0),
            json!({"Upsertions": upsertions}),
        );
    }
    case.steps.push(Step::Barrier);
    call(case, "all", json!({"Users": null}));
    for names in [
        &[][..],
        &["x"],
        &["y", "w"],
        &["x", "x", "y"],
        &[""],
        &["u1"],
    ] {
        let users = Value::from_iter(names.iter().map(|name| json!({"Name": name})));
        call(case, &format!("{names:?}"), json!({"Users": users}));
    }
    delete_credentials(case, &["x", "y"]);
}

/// Parses an entity such as `user=x client-id`, where a type without a name is the default.
fn entity(text: &str) -> Value {
    let part = |part: &str| match part.split_once('=') {
        Some((kind, name)) => json!({"EntityType": kind, "EntityName": name}),
        None => json!({"EntityType": part, "EntityName": null}),
    };
    text.split_whitespace().map(part).collect()
}

fn set(text: &str, key: &str, value: f64) -> Value {
    json!({"Entity": entity(text), "Ops": [{"Key": key, "Value": value}]})
}

const PRODUCE: &str = "producer_byte_rate";
const CONNECT: &str = "connection_creation_rate";
const KEYS: [&str; 5] = [
    PRODUCE,
    "consumer_byte_rate",
    "request_percentage",
    "controller_mutation_rate",
    CONNECT,
];
/// A quota that slows nobody down.
const HIGH: f64 = 1e9;

const ENTITIES: [&str; 10] = [
    "user=x",
    "user",
    "client-id=c",
    "client-id",
    "user=x client-id=c",
    "user=x client-id",
    "user client-id=c",
    "user client-id",
    "ip=192.0.2.1",
    "ip",
];

fn set_all_quotas() -> Value {
    let key = |text: &str| {
        if text.starts_with("ip") {
            CONNECT
        } else {
            PRODUCE
        }
    };
    json!({"Entries": ENTITIES.map(|text| set(text, key(text), HIGH))})
}

fn remove_quotas(case: &mut Case) {
    for key in KEYS {
        let removal = json!([{"Key": key, "Remove": true}]);
        let entries = ENTITIES.map(|text| json!({"Entity": entity(text), "Ops": removal}));
        case.prepare(("AlterClientQuotas", 1), json!({"Entries": entries}));
    }
    case.steps.push(Step::Barrier);
    case.observe(("DescribeClientQuotas", 1), Detail::Everything, json!({}));
}

fn alter_quotas(case: &mut Case) {
    call(case, "every entity", set_all_quotas());
    for text in [
        "",
        "planet=p",
        "user=",
        "user=x user=y",
        "user=x ip=192.0.2.1",
        "ip=1.2.3.4.5:",
    ] {
        let key = if text.starts_with("ip") {
            CONNECT
        } else {
            PRODUCE
        };
        let request = json!({"Entries": [set(text, key, HIGH)], "ValidateOnly": true});
        call(case, &format!("entity {text}"), request);
    }
    for text in ["user=x", "ip=192.0.2.1"] {
        for key in [&KEYS[..], &["unknown"]].concat() {
            for value in [-1.0, 0.0, 0.5, 1e19, 1000.0] {
                let request = json!({"Entries": [set(text, key, value)]});
                call(case, &format!("{text} {key} {value:?}"), request);
            }
        }
    }
    let (entry, change) = (
        set("client-id=c", PRODUCE, 7.0),
        json!({"Key": PRODUCE, "Value": 8}),
    );
    let repeated = with(&entry, json!({"Ops": [change, change]}));
    let unknown = with(&entry, json!({"Ops": [{"Key": "unknown", "Remove": true}]}));
    call(
        case,
        "validated",
        json!({"Entries": [entry], "ValidateOnly": true}),
    );
    call(case, "a key twice", json!({"Entries": [repeated]}));
    call(
        case,
        "an entity twice",
        json!({"Entries": [entry, entry], "ValidateOnly": true}),
    );
    call(
        case,
        "an unknown key removed",
        json!({"Entries": [unknown]}),
    );
    call(
        case,
        "no change",
        json!({"Entries": [with(&entry, json!({"Ops": []}))]}),
    );
    call(case, "none", json!({}));
    case.steps.push(Step::Barrier);
    case.observe(("DescribeClientQuotas", 1), Detail::Everything, json!({}));
    remove_quotas(case);
}

fn describe_quotas(case: &mut Case) {
    case.prepare(("AlterClientQuotas", 1), set_all_quotas());
    case.steps.push(Step::Barrier);
    // `type=name` matches that name, `type` the default, and `type=*` any entity of the type.
    let component = |part: &str| match part.split_once('=') {
        Some((kind, "*")) => json!({"EntityType": kind, "MatchType": 2, "Match": null}),
        Some((kind, name)) => json!({"EntityType": kind, "MatchType": 0, "Match": name}),
        None => json!({"EntityType": part, "MatchType": 1, "Match": null}),
    };
    let others = [
        "",
        "user=*",
        "client-id=*",
        "ip=*",
        "user=* client-id=*",
        "user=w",
        "user ip",
    ];
    for text in ENTITIES.into_iter().chain(others) {
        for strict in [false, true] {
            let components = Value::from_iter(text.split_whitespace().map(component));
            let request = json!({"Components": components, "Strict": strict});
            call(case, &format!("{text}, strict {strict}"), request);
        }
    }
    remove_quotas(case);
}

fn create_token(case: &mut Case) {
    let request = json!({"OwnerPrincipalType": null, "OwnerPrincipalName": null});
    call(case, "a super user", request.clone());
    let other = json!({"OwnerPrincipalType": "User", "OwnerPrincipalName": "u2"});
    call(case, "for another user", other);
    case.call(
        "u1",
        (case.api, case.version),
        "a user",
        Detail::Everything,
        request,
    );
}

fn token(case: &mut Case) {
    call(case, "a super user", json!({}));
    case.call(
        "u1",
        (case.api, case.version),
        "a user",
        Detail::Everything,
        json!({}),
    );
}
