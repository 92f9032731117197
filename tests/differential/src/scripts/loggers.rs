//! IncrementalAlterConfigs for the levels of a broker's loggers.

use thalweg_wire::ApiKey;

use super::Case;
use super::configs::*;
use crate::run::{Outcome, Run};

pub const CASES: &[Case] = &[Case::new(
    ApiKey::IncrementalAlterConfigs,
    "loggers",
    edit_loggers,
)];

/// Valid and invalid changes to the root logger, the only logger that both brokers have. Only the
/// first is applied, because other scripts read the level.
const LOGGER_EDITS: &[(&str, &str, Edits<'_>)] = &[
    ("as before", BROKER_ID, &[("root", SET, Some("INFO"))]),
    ("fatal", BROKER_ID, &[("root", SET, Some("FATAL"))]),
    ("trace", BROKER_ID, &[("root", SET, Some("TRACE"))]),
    ("small letters", BROKER_ID, &[("root", SET, Some("debug"))]),
    ("off", BROKER_ID, &[("root", SET, Some("OFF"))]),
    ("empty", BROKER_ID, &[("root", SET, Some(""))]),
    ("no value", BROKER_ID, &[("root", SET, None)]),
    ("deleted", BROKER_ID, &[("root", DELETE, None)]),
    ("append", BROKER_ID, &[("root", APPEND, Some("INFO"))]),
    ("subtract", BROKER_ID, &[("root", SUBTRACT, Some("INFO"))]),
    ("append nothing", BROKER_ID, &[("root", APPEND, None)]),
    ("no operation", BROKER_ID, &[("root", 4, Some("INFO"))]),
    (
        "negative operation",
        BROKER_ID,
        &[("root", -1, Some("INFO"))],
    ),
    (
        "no such logger",
        BROKER_ID,
        &[("no.such", SET, Some("INFO"))],
    ),
    (
        "no such logger, append",
        BROKER_ID,
        &[("no.such", APPEND, Some("INFO"))],
    ),
    (
        "no such logger, deleted",
        BROKER_ID,
        &[("no.such", DELETE, None)],
    ),
    (
        "no such level or logger",
        BROKER_ID,
        &[("no.such", SET, Some("LOUD"))],
    ),
    ("no name", BROKER_ID, &[("", SET, Some("INFO"))]),
    (
        "one twice",
        BROKER_ID,
        &[("root", SET, Some("INFO")), ("root", SET, Some("WARN"))],
    ),
    (
        "one good, one bad",
        BROKER_ID,
        &[("root", SET, Some("INFO")), ("no.such", SET, Some("WARN"))],
    ),
    ("nothing", BROKER_ID, &[]),
    ("another broker", "7", &[("root", SET, Some("INFO"))]),
    ("all brokers", "", &[("root", SET, Some("INFO"))]),
    ("no broker", "x", &[("root", SET, Some("LOUD"))]),
];

fn edit_loggers(run: &mut Run, version: i16) -> Outcome {
    let mut done = true;
    for (label, broker, edits) in LOGGER_EDITS {
        let dry_run = edit(LOGGER, broker, edits).with_validate_only(true);
        run.call(&format!("{label}, trial"), &dry_run, version)?;
        if std::mem::take(&mut done) {
            run.call(label, &edit(LOGGER, broker, edits), version)?;
        }
    }
    let mut twice = edit(LOGGER, BROKER_ID, &[("root", SET, Some("INFO"))]);
    twice.resources.extend(twice.resources.clone());
    run.call("one resource twice", &twice, version)?;
    let root: Keys<'_> = Some(&["root"]);
    run.call("afterwards", &describe(LOGGER, BROKER_ID, root), 4)?;
    Ok(())
}
