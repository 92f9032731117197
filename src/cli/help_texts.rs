//! The longer texts at the end of `--help`: an example, then the columns and JSON fields.

pub(crate) const RUN: &str = "\
Examples:
  thalweg run --topic orders:6 -- pytest
  thalweg run --nodes 3 --topic orders:6 --fault kill -- go test ./...

The command finds the brokers in KAFKA_BOOTSTRAP_SERVERS and THALWEG_BOOTSTRAP_SERVER. Their files
are in TMPDIR, where their logs stay if the command fails. When it ends, all processes that it has
started are killed.

The exit code is the command's, or 128 + N if signal N has ended it. It is 125 if a broker has
failed, 126 if the command cannot be run, and 127 if it is not found.";

pub(crate) const FAULT: &str = "\
Examples:
  thalweg fault kill --leader-of orders:0
  thalweg fault pause --leader-of orders:0 --for 30s

The command returns when the node is dead, paused or slow, or after a restart when it serves again.
It first ends an earlier fault that has had its 5 s, and waits until the cluster is healthy. It
exits with 75 if that takes a minute, and with 1 if the partition does not exist.

The JSON has fault, topic, partition, duration_ms, and the leader's node, broker_id and address.";

pub(crate) const TOPIC_DESCRIBE: &str = "\
Example:
  thalweg topic describe orders

Columns, with their JSON fields:
  start (start_offset)  the partition's log start offset
  end (end_offset)      its high watermark
  bytes (size_bytes)    the size of the leader's replica, which needs Describe on the cluster

A figure is '-', or null in JSON, without permission, without a leader, or if the leader does not
respond promptly. The command still succeeds. The durability is printed on standard error, or as
the field durability.";

pub(crate) const GROUP_LIST: &str = "\
Example:
  thalweg group list --output json

The lag is the end offset minus the committed offset, summed over the partitions with a commit, in
the topics that the user may describe. For a share group, it counts the records that are not done.
Unlike the metric, it includes deleted offsets and trailing markers, as Kafka's tools do. It is '-',
or null in JSON, if the group has no offsets, if any of its partitions is unknown, or on Kafka
before 3.0.";

pub(crate) const CLIENT_LIST: &str = "\
Example:
  thalweg client list --topic orders

A client is a user, a client id and a host. The figures are means of the last minute:
  age           the age of its records when they arrive; unknown if its clock is off, or if its
                timestamps are event times
  readable for  how long records have been readable when it gets them; unknown during a replay

Findings judge the last 20 s. The JSON is that of the API's route clients.";

pub(crate) const ACL_EXPLAIN: &str = "\
Example:
  thalweg acl explain --user alice --producer --topic orders

Only ACLs are considered. The broker's super.users and allow.everyone.if.no.acl.found may allow
more. In JSON, reason is allowed, denied, no_matching_acl, or no_acl if the resource has none.";

pub(crate) const INSPECT: &str = "\
Example:
  thalweg inspect ./thalweg-data --verify

The command runs recovery without writing, and shows what a start would truncate or find missing.
For a node of a cluster, it adds the last known replica sets, the high watermarks, and the
truncations since each partition's last checkpoint. After a crash, a high watermark is a lower
bound, such as 'at least 400'.";

pub(crate) const CLUSTER_BALANCE: &str = "\
Examples:
  thalweg cluster balance
  thalweg cluster balance --wait 1h

JSON fields:
  is_balanced  true if a plan was made and has no move, and none between shards is due
  waits_for    why no move starts now, or null
  nodes        id, shards, leads, replicas and bytes of each node when the plan was made; empty
               while the cluster is unhealthy. A partition below a hundredth of the mean size
               counts as empty
  moves        the first 1,000 moves that are left: topic, partition, replicas, target, the bytes
               to copy, and the reason, which is removal, racks, bytes, replicas or leaders
  moves_left, bytes_left  the totals of all moves between nodes
  shard_moves  the topics that do not lie on a node's shards as they should: topic, node, detail,
               and the state, which is moving, waiting, off, or limited if no move is due. It is
               null while a node runs a release before 0.7";

pub(crate) const CLUSTER_VERIFY: &str = "\
Example:
  thalweg cluster verify --topic orders --rate 100MiB

The JSON has result (equal, different or incomplete), and the lists faults and not_compared. Their
entries have kind, topic, partition, start_offset, end_offset (exclusive) and nodes. The result
equal stands for exit code 0, so also read not_compared and partitions_with_one_replica.

Kinds:
  different    Replicas hold different records, or a key is lost or back on some. The field groups
               lists the nodes that agree.
  missing      The node lacks records that another replica has.
  damaged      The node cannot read these records, or they fail their checksum.
  unavailable  Not compared, because the node is down, is still catching up after 5 s, has no memory
               for the response or does not know the topic, or the partition has too many keys.
  trimmed, compacted, deleted
               Not compared, because retention, compaction or a deletion has reached only some
               nodes. These do not change the exit code.

In a compacted topic, a value that another replica lacks must be aborted or superseded. Up to a
million such values are tracked, and further ones count as compacted. A topic that is no longer
compacted can show as missing or different until its retention has passed.

Without --topic, the user needs Describe on the topic '*'. Topics that an ACL denies go unnoticed.";
