//! CreateAcls, DescribeAcls and DeleteAcls: filters and invalid values.

use serde_json::{Value, json};

use super::{call, with};
use crate::security::acls::{
    ALL, Acl, CLUSTER, DENY, DESCRIBE, GROUP, READ, TOPIC, TRANSACTIONAL_ID, WRITE, any,
};
use crate::security::answer::Detail;
use crate::security::case::{Case, Generator, Step, generator};
use crate::security::fixture::set_acls;

pub const GENERATORS: &[Generator] = &[
    generator("CreateAcls", "values", create),
    generator("DescribeAcls", "filters", describe),
    generator("DeleteAcls", "filters", delete),
];

fn compare_all(case: &mut Case) {
    case.steps.push(Step::Barrier);
    case.observe(("DescribeAcls", 3), Detail::Everything, any());
}

fn create(case: &mut Case) {
    set_acls(case, &[]);
    let valid = Acl::allow("u1", READ, TOPIC, "t").creation();
    let hosts = [
        "",
        "localhost",
        "::1",
        "10.0.0.0/8",
        "10.0.0.0/33",
        "10.0.0.1/8",
        "x/8",
        "::/0",
    ];
    let principals = [
        "", "u1", "User:", ":u1", "Group:g", "User:*", "*", "User:a:b",
    ];
    let mut changes = vec![
        json!({}),
        json!({"ResourceName": ""}),
        json!({"ResourceName": "not a topic!"}),
        json!({"ResourceName": "*", "ResourcePatternType": 4}),
        json!({"ResourceType": CLUSTER, "ResourceName": "*"}),
        json!({"ResourceType": CLUSTER, "ResourceName": "kafka-cluster"}),
    ];
    changes.extend(hosts.map(|it| json!({"Host": it})));
    changes.extend(principals.map(|it| json!({"Principal": it})));
    changes.extend([0, 1, 4, 6, 7, 8].map(|it| json!({"ResourceType": it})));
    changes.extend([0, 1, 2, 5].map(|it| json!({"ResourcePatternType": it})));
    changes.extend([0, 1, 9, 13, 15, 16].map(|it| json!({"Operation": it})));
    changes.extend([0, 1, 4].map(|it| json!({"PermissionType": it})));
    for change in changes {
        let other = with(&valid, json!({"ResourceName": change.to_string()}));
        let creations = [with(&valid, change.clone()), other];
        call(case, &change.to_string(), json!({"Creations": creations}));
    }
    call(case, "none", json!({}));
    let twice = with(&valid, json!({"ResourceName": "twice"}));
    call(case, "twice", json!({"Creations": [twice, twice]}));
    compare_all(case);
}

fn stored() -> Vec<Acl> {
    let plain = Acl::allow("u1", READ, TOPIC, "orders");
    vec![
        Acl {
            permission: DENY,
            ..plain.clone()
        },
        Acl {
            host: "192.0.2.1",
            ..plain.clone()
        },
        Acl {
            host: "192.0.2.0/24",
            ..plain.clone()
        },
        plain.clone().prefixed(),
        plain,
        Acl::allow("u2", WRITE, TOPIC, "ord").prefixed(),
        Acl::allow("*", DESCRIBE, TOPIC, "*"),
        Acl::allow("u1", ALL, TOPIC, "*").prefixed(),
        Acl::allow("u1", READ, GROUP, "orders"),
        Acl::allow("u2", ALL, CLUSTER, "kafka-cluster"),
        Acl::allow("u2", WRITE, TRANSACTIONAL_ID, "o").prefixed(),
    ]
}

/// Returns filters as changes of the filter that matches everything.
fn filters() -> Vec<Value> {
    let mut filters = vec![json!({}), json!({"ResourceNameFilter": ""})];
    for pattern in 0..=5 {
        for name in [json!(null), json!("orders"), json!("*")] {
            filters.push(json!({"PatternTypeFilter": pattern, "ResourceNameFilter": name}));
        }
    }
    filters.extend([0, 2, 3, 4, 7, 8].map(|it| json!({"ResourceTypeFilter": it})));
    filters.extend(["User:u1", "User:*", "u1", ""].map(|it| json!({"PrincipalFilter": it})));
    filters.extend(["*", "192.0.2.1", "192.0.2.0/24", ""].map(|it| json!({"HostFilter": it})));
    filters.extend([0, ALL, READ, DESCRIBE, 99].map(|it| json!({"Operation": it})));
    filters.extend([0, 2, 3, 4].map(|it| json!({"PermissionType": it})));
    filters
}

fn describe(case: &mut Case) {
    set_acls(case, &stored());
    for filter in filters() {
        call(case, &filter.to_string(), with(&any(), filter));
    }
}

fn delete(case: &mut Case) {
    set_acls(case, &[]);
    let creations = json!({"Creations": Value::from_iter(stored().iter().map(Acl::creation))});
    for filter in filters() {
        case.prepare(("CreateAcls", 3), creations.clone());
        call(
            case,
            &filter.to_string(),
            json!({"Filters": [with(&any(), filter)]}),
        );
    }
    call(case, "none", json!({}));
    case.prepare(("CreateAcls", 3), creations);
    let of_user = with(&any(), json!({"PrincipalFilter": "User:u1"}));
    let of_topics = with(&any(), json!({"ResourceTypeFilter": TOPIC}));
    call(
        case,
        "overlapping",
        json!({"Filters": [of_user, of_topics]}),
    );
    compare_all(case);
}
