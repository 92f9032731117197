//! Tests of log levels: any shard changes them for all, and a restart resets them.

use super::configs::{BROKER, DELETE, SET, edit_of};
use super::*;
pub use simulator::broker::loggers::*;
use thalweg_admin::loggers::{Loggers, ROOT};
use thalweg_wire::ErrorCode;
use thalweg_wire::messages::alter_configs_request::{
    AlterConfigsResource, AlterableConfig as Replaced,
};

#[test]
fn a_log_level_applies_on_every_shard_and_is_reset_by_a_restart() {
    let mut broker = Broker::start(3);
    let sockets: Vec<SocketId> = (0..3).map(|shard| broker.connect_to(shard)).collect();
    for (at, name, what, value, expected) in [
        (0, SHARD, SET, Some("DEBUG"), ["INFO", "DEBUG", "DEBUG"]),
        (1, ROOT, SET, Some("WARN"), ["WARN", "DEBUG", "DEBUG"]),
        (2, TICK, SET, Some("ERROR"), ["WARN", "DEBUG", "ERROR"]),
        (0, SHARD, DELETE, None, ["WARN", "WARN", "ERROR"]),
    ] {
        let edit = edit_of(LOGGER, "1001", &[(name, what, value)]);
        let response = broker.call(sockets[at], &edit, 1);

        assert_eq!(response.responses[0].error_code, 0, "{response:?}");
        for socket in &sockets {
            assert_eq!(broker.levels(*socket), expected, "{name} {value:?}");
        }
    }

    broker.world.crash(true);
    broker.boot(2);

    let socket = broker.connect();
    assert_eq!(broker.levels(socket), ["INFO"; 3]);
    assert_eq!(
        broker.described(LOGGER, "1000").len(),
        Loggers::default().all().count()
    );
    assert_eq!(broker.described(BROKER, ""), []);
}

#[test]
fn validate_only_duplicates_and_alter_configs_change_no_logger() {
    let mut broker = Broker::start(2);
    let socket = broker.connect();
    let edit = edit_of(LOGGER, "1000", &[(ROOT, SET, Some("TRACE"))]);

    let dry_run = edit.clone().with_validate_only(true);
    assert_eq!(broker.call(socket, &dry_run, 1).responses[0].error_code, 0);
    let mut twice = edit.clone();
    twice.resources.extend(edit.resources);
    for response in broker.call(socket, &twice, 1).responses {
        assert_eq!(response.error_code, ErrorCode::InvalidRequest.code());
    }
    let config = Replaced::default().with_name(text(ROOT));
    let old = AlterConfigsResource::default()
        .with_resource_type(LOGGER)
        .with_resource_name(text("1000"))
        .with_configs(vec![config.with_value(Some(text("TRACE")))]);
    let old = AlterConfigsRequest::default().with_resources(vec![old]);
    let response = broker.call(socket, &old, 2);
    let refused = response.responses[0].error_code;
    assert_eq!(refused, ErrorCode::InvalidRequest.code());
    // If one of two edits is invalid, neither is applied.
    let half = [(SHARD, SET, Some("TRACE")), (TICK, SET, Some("LOUD"))];
    let (code, message) = broker.edit(LOGGER, "1000", &half);
    assert_eq!(code, ErrorCode::InvalidConfig.code(), "{message}");

    assert_eq!(broker.levels(socket), ["INFO"; 3]);
}
