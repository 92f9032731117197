use super::*;
use thalweg_base::{NodeId, ShardId};
use thalweg_wire::StrBytes;

const SHARD: &str = "thalweg.shard";
const STOP: &str = "thalweg.shard.stop";

fn edited(edits: &[(&str, i8, Option<&str>)], id: &str) -> Result<Vec<LoggerEdit>, AdminError> {
    let text = |text: &str| StrBytes::from_string(text.to_owned());
    let configs = edits.iter().map(|(name, operation, value)| {
        AlterableConfig::default()
            .with_name(text(name))
            .with_config_operation(*operation)
            .with_value(value.map(text))
    });
    let resource = AlterConfigsResource::default()
        .with_resource_name(text(id))
        .with_configs(configs.collect());
    let site = Site {
        node: NodeId(1),
        shards: &[ShardId(0), ShardId(1)],
        partitions: 1,
        nodes: 1,
    };
    logger_edits(&resource, site, &Loggers::default())
}

#[test]
fn a_logger_inherits_the_level_of_its_nearest_configured_ancestor() {
    let mut loggers = Loggers::new(LogLevel::Warn);
    let check = |loggers: &Loggers, expected: [LogLevel; 4]| {
        let level = |name| {
            let found = loggers.all().find(|(other, _)| *other == name);
            found.expect(name).1
        };
        let found = [ROOT, "thalweg.journal", SHARD, STOP].map(level);
        assert_eq!(found, expected);
    };
    let set = |loggers: &mut Loggers, name: &str, level| {
        let name = name.to_owned();
        loggers.change(LoggerEdit { name, level });
    };

    check(&loggers, [LogLevel::Warn; 4]);
    set(&mut loggers, SHARD, Some(LogLevel::Debug));
    let shard = [
        LogLevel::Warn,
        LogLevel::Warn,
        LogLevel::Debug,
        LogLevel::Debug,
    ];
    check(&loggers, shard);
    set(&mut loggers, ROOT, Some(LogLevel::Error));
    set(&mut loggers, STOP, Some(LogLevel::Fatal));
    let stop = [
        LogLevel::Error,
        LogLevel::Error,
        LogLevel::Debug,
        LogLevel::Fatal,
    ];
    check(&loggers, stop);
    set(&mut loggers, SHARD, None);
    set(&mut loggers, ROOT, None);
    let gone = [
        LogLevel::Error,
        LogLevel::Error,
        LogLevel::Error,
        LogLevel::Fatal,
    ];
    check(&loggers, gone);
}

#[test]
fn loggers_are_listed_once_in_order_including_root_and_added_ones() {
    let mut loggers = Loggers::default();
    let level = Some(LogLevel::Trace);
    let name = "hyper".to_owned();
    loggers.change(LoggerEdit { name, level });

    let all: Vec<&str> = loggers.all().map(|(name, _)| name).collect();

    assert!(all.is_sorted_by(|one, next| one < next), "{all:?}");
    assert_eq!(all.len(), LOGGERS.len() + 2);
    assert!(all.contains(&ROOT) && all.contains(&"hyper"));
}

#[test]
fn levels_can_be_set_and_deleted_through_any_broker_id_of_the_node() {
    let edits = [
        (SHARD, 0, Some("TRACE")),
        (STOP, 1, None),
        (ROOT, 0, Some("FATAL")),
    ];
    let expected = [
        (SHARD, Some(LogLevel::Trace)),
        (STOP, None),
        (ROOT, Some(LogLevel::Fatal)),
    ];
    let expected = expected.map(|(name, level)| LoggerEdit {
        name: name.to_owned(),
        level,
    });

    for id in ["1000", "1001"] {
        assert_eq!(edited(&edits, id).as_deref(), Ok(&expected[..]), "{id}");
    }
}

#[test]
fn invalid_edits_get_kafkas_error_code_and_message() {
    let check = |edits: &[(&str, i8, Option<&str>)], expected: &str| {
        let code = match edited(edits, "1000").expect_err(expected) {
            AdminError::Request(message) => format!("request: {message}"),
            AdminError::Config(message) => format!("config: {message}"),
            other => panic!("{other:?}"),
        };
        assert_eq!(code, expected);
    };
    let not_allowed = "is not allowed for the BROKER_LOGGER resource";
    let level = "as it is not a supported log level. Valid log levels are DEBUG, ERROR, FATAL, \
                 INFO, TRACE, WARN";

    for name in ["no.such", "", "Root", "thalweg.shard."] {
        let there = format!("config: Logger '{name}' does not exist!");
        check(&[(name, 0, Some("INFO"))], &there);
        check(&[(name, 1, None)], &there);
    }
    for value in ["debug", "OFF", "ALL", "", " INFO"] {
        let message = format!("config: Cannot set the log level of root to '{value}' {level}");
        check(&[(ROOT, 0, Some(value))], &message);
    }
    let root = "request: Removing the log level of the root logger is not allowed";
    check(&[(ROOT, 1, None)], root);
    check(
        &[(SHARD, 0, None)],
        "request: Null value not supported for : 'thalweg.shard'",
    );
    for (operation, what) in [
        (2, "APPEND operation"),
        (3, "SUBTRACT operation"),
        (4, "Unknown operation type 4"),
        (-1, "Unknown operation type -1"),
    ] {
        let message = format!("request: {what} {not_allowed}");
        check(&[(SHARD, operation, Some("INFO"))], &message);
    }
    let twice = [(SHARD, 0, Some("INFO")), (SHARD, 1, None)];
    check(
        &twice,
        "request: config 'thalweg.shard' is given more than once",
    );
    for id in ["", "7", "x", "999"] {
        let refused = edited(&[(SHARD, 0, Some("INFO"))], id);
        assert!(matches!(refused, Err(AdminError::Request(_))), "{id}");
    }
}
