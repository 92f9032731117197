//! Authorization that a group coordinator does after the request.

use serde_json::json;

use crate::security::acls::{Acl, CREATE, DESCRIBE, GROUP, READ, TOPIC};
use crate::security::answer::Detail;
use crate::security::case::{Case, Generator, generator};
use crate::security::fixture::{join, leave, set_acls};

pub const GENERATORS: &[Generator] = &[
    generator("ConsumerGroupHeartbeat", "regular expression", regex),
    generator("StreamsGroupHeartbeat", "internal topics", internal_topics),
];

fn regex(case: &mut Case) {
    if case.version == 0 {
        return;
    }
    let (api, group) = ((case.api, case.version), format!("regex-{}", case.time));
    let topics = Acl::allow("u1", DESCRIBE, TOPIC, "a").prefixed();
    set_acls(case, &[Acl::allow("u1", READ, GROUP, "*"), topics]);
    let mut request = join(case.api, &group, &[]);
    request["SubscribedTopicRegex"] = json!("[ab][12]");
    case.call("u1", api, "join", Detail::Refusals, request.clone());
    case.call("u1", api, "assignment", Detail::Decisions, request);
    case.until("TopicId");
    case.prepare(api, leave(&group));
}

/// Only the user who may create the changelog topic gets it.
fn internal_topics(case: &mut Case) {
    let (api, create) = (
        (case.api, case.version),
        Acl::allow("u2", CREATE, TOPIC, "u2"),
    );
    let (read, describe) = (
        Acl::allow("*", READ, GROUP, "*"),
        Acl::allow("*", DESCRIBE, TOPIC, "*"),
    );
    set_acls(case, &[read, describe, create.prefixed()]);
    let names = ["u1", "u2"].map(|user| format!("{user}-{}", case.time));
    for (user, name) in ["u1", "u2"].into_iter().zip(&names) {
        let mut request = join(case.api, name, &["a1"]);
        request["Topology"]["Subtopologies"][0]["StateChangelogTopics"] = json!([{"Name": name}]);
        case.call(user, api, user, Detail::Decisions, request);
    }
    let request = json!({"Topics": [{"Name": names[1]}], "AllowAutoTopicCreation": false});
    case.prepare(("Metadata", 9), request);
    case.until("LeaderId");
    let request = json!({"TopicNames": names, "TimeoutMs": 30_000});
    case.observe(("DeleteTopics", 5), Detail::Decisions, request);
    for name in &names {
        case.prepare(api, leave(name));
    }
}
