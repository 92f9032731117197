//! The APIs that Thalweg advertises and refuses, where Kafka refuses the request too.

use kafka_protocol::messages::AlterReplicaLogDirsRequest;
use kafka_protocol::messages::alter_replica_log_dirs_request::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic,
};
use thalweg_wire::ApiKey;

use super::Case;
use crate::run::{Outcome, Run};

pub const CASES: &[Case] = &[Case::new(ApiKey::AlterReplicaLogDirs, "moves", moves)];

fn moves(run: &mut Run, version: i16) -> Outcome {
    let topic = AlterReplicaLogDirTopic::default().with_name(run.topic(1)?.name);
    let dir = AlterReplicaLogDir::default()
        .with_path("/nowhere".into())
        .with_topics(vec![topic.with_partitions(vec![0])]);
    let request = AlterReplicaLogDirsRequest::default();
    run.call("none", &request, version)?;
    run.call("unknown directory", &request.with_dirs(vec![dir]), version)?;
    Ok(())
}
