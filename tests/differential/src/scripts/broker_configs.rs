//! AlterConfigs and IncrementalAlterConfigs for per-broker and cluster-wide configs.

use thalweg_wire::ApiKey;

use super::Case;
use super::configs::*;
use crate::run::{Outcome, Run};

pub const CASES: &[Case] = &[
    Case::new(ApiKey::AlterConfigs, "broker", alter_broker).exclusive(),
    Case::new(
        ApiKey::IncrementalAlterConfigs,
        "bad-broker",
        bad_broker_edits,
    ),
    Case::new(ApiKey::IncrementalAlterConfigs, "broker", edit_broker).exclusive(),
    Case::new(ApiKey::IncrementalAlterConfigs, "cluster", edit_cluster).exclusive(),
    Case::new(ApiKey::IncrementalAlterConfigs, "throttles", throttles).exclusive(),
];

fn alter_broker(run: &mut Run, version: i16) -> Outcome {
    let key = "log.cleaner.min.compaction.lag.ms";
    let set: Values<'_> = &[(key, Some("7"))];
    let dry_run = alter(BROKER, BROKER_ID, set).with_validate_only(true);
    run.call("trial", &dry_run, version)?;
    run.call("one broker", &alter(BROKER, BROKER_ID, set), version)?;
    await_config(run, (BROKER, BROKER_ID), key, Some("7"))?;
    run.call(
        "of one broker",
        &describe(BROKER, BROKER_ID, Some(&[key])),
        4,
    )?;
    run.call("nothing", &alter(BROKER, BROKER_ID, &[]), version)?;
    await_config(run, (BROKER, BROKER_ID), key, Some("0"))?;
    run.call("then", &describe(BROKER, BROKER_ID, Some(&[key])), 4)?;
    Ok(())
}

fn bad_broker_edits(run: &mut Run, version: i16) -> Outcome {
    let key = "log.retention.ms";
    let cases: &[(&str, &str, Edits<'_>)] = &[
        (
            "read-only",
            BROKER_ID,
            &[("num.partitions", SET, Some("2"))],
        ),
        ("read-only of all", "", &[("node.id", SET, Some("2"))]),
        (
            "read-only deleted",
            BROKER_ID,
            &[("num.partitions", DELETE, None)],
        ),
        ("unknown broker", "7", &[(key, SET, Some("5"))]),
        ("negative broker", "-1", &[(key, SET, Some("5"))]),
        ("no number", "x", &[(key, SET, Some("5"))]),
        ("not a number", BROKER_ID, &[(key, SET, Some("soon"))]),
        ("none at all", BROKER_ID, &[(key, SET, Some("0"))]),
        ("too small", "", &[("message.max.bytes", SET, Some("-1"))]),
        ("no value", "", &[(key, SET, None)]),
        ("not a list", "", &[(key, APPEND, Some("5"))]),
        (
            "a bad item",
            "",
            &[("log.cleanup.policy", APPEND, Some("shred"))],
        ),
        ("no operation", "", &[(key, 4, Some("5"))]),
        (
            "one key twice",
            "",
            &[(key, SET, Some("1")), (key, DELETE, None)],
        ),
        (
            "too large a level",
            "",
            &[("compression.gzip.level", SET, Some("10"))],
        ),
        (
            "one broker's to all",
            "",
            &[("advertised.listeners", SET, Some("h:1"))],
        ),
    ];
    for (label, name, edits) in cases {
        run.call(label, &edit(BROKER, name, edits), version)?;
        let dry_run = edit(BROKER, name, edits).with_validate_only(true);
        run.call(&format!("{label}, trial"), &dry_run, version)?;
    }
    Ok(())
}

fn edit_broker(run: &mut Run, version: i16) -> Outcome {
    edit_and_undo(run, BROKER_ID, version)
}

fn edit_cluster(run: &mut Run, version: i16) -> Outcome {
    edit_and_undo(run, "", version)
}

/// Config changes, as (label, edits, key, value). A change has been applied once the key has the
/// value.
const STEPS: &[(&str, Edits<'static>, &str, &str)] = &[
    (
        "size",
        &[("message.max.bytes", SET, Some("2000000"))],
        "message.max.bytes",
        "2000000",
    ),
    (
        "time",
        &[("log.retention.ms", SET, Some("5000000"))],
        "log.retention.ms",
        "5000000",
    ),
    (
        "policy",
        &[("log.cleanup.policy", APPEND, Some("compact"))],
        "log.cleanup.policy",
        "delete,compact",
    ),
    (
        "connections",
        &[("max.connections.per.ip", SET, Some("500"))],
        "max.connections.per.ip",
        "500",
    ),
    (
        "rate",
        &[("max.connection.creation.rate", SET, Some("1000000"))],
        "max.connection.creation.rate",
        "1000000",
    ),
    (
        "cleaner",
        &[
            ("log.cleaner.threads", SET, Some("2")),
            ("log.cleaner.io.buffer.load.factor", SET, Some("0.8")),
        ],
        "log.cleaner.threads",
        "2",
    ),
    (
        "undone",
        &[
            ("log.cleaner.threads", DELETE, None),
            ("log.cleaner.io.buffer.load.factor", DELETE, None),
            ("message.max.bytes", DELETE, None),
            ("log.retention.ms", DELETE, None),
            ("max.connections.per.ip", DELETE, None),
            ("max.connection.creation.rate", DELETE, None),
            ("log.cleanup.policy", DELETE, None),
        ],
        "log.cleanup.policy",
        "delete",
    ),
];

/// Applies `STEPS` to broker `name` (cluster-wide if empty), and describes the broker's and a
/// topic's configs after each.
fn edit_and_undo(run: &mut Run, name: &str, version: i16) -> Outcome {
    let topic = run.topic(1)?;
    let topic = topic.name.0.to_string();
    let brokers: Keys<'_> = Some(&[
        "message.max.bytes",
        "log.retention.ms",
        "log.cleanup.policy",
        "max.connections.per.ip",
        "max.connection.creation.rate",
        "log.cleaner.threads",
        "log.cleaner.io.buffer.load.factor",
    ]);
    let topics: Keys<'_> = Some(&["max.message.bytes", "retention.ms", "cleanup.policy"]);
    for (label, edits, key, value) in STEPS {
        run.call(label, &edit(BROKER, name, edits), version)?;
        await_config(run, (BROKER, BROKER_ID), key, Some(value))?;
        for (what, of) in [("broker", BROKER_ID), ("named", name)] {
            let label = format!("{label}, {what}");
            run.call(&label, &describe(BROKER, of, brokers), 4)?;
        }
        let label = format!("{label}, topic");
        run.call(&label, &describe(TOPIC, &topic, topics), 4)?;
    }
    Ok(())
}

/// Sets and deletes the keys that exist only dynamically. Cruise Control waits until they are gone.
fn throttles(run: &mut Run, version: i16) -> Outcome {
    for key in [
        "leader.replication.throttled.rate",
        "follower.replication.throttled.rate",
        "replica.alter.log.dirs.io.max.bytes.per.second",
    ] {
        for (step, operation, value) in [("set", SET, Some("5000000")), ("deleted", DELETE, None)] {
            let request = edit(BROKER, BROKER_ID, &[(key, operation, value)]);
            run.call(&format!("{key} is {step}"), &request, version)?;
            // Kafka lists a deleted key for a moment longer, with the source of a default.
            run.wait(&format!("{key} listed only while it is set"), |run| {
                let reply = run.unrecorded(&describe(BROKER, BROKER_ID, None), 4)?;
                let mut configs = reply.results.iter().flat_map(|it| &it.configs);
                let is_listed = configs.any(|it| it.name.as_str() == key);
                Ok((is_listed == value.is_some()).then_some(()))
            })?;
        }
    }
    Ok(())
}
