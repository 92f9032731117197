// What the figures mean: the tooltips of figures, cards and controls, by their labels.

const RATE =
  "The rate of one second, about 2 s ago. It counts clients' traffic, but not replication or the " +
  "reads of the client ids thalweg-console and thalweg-verify.";
const LATENCY =
  "Over the last 5 s, without the wait that a Fetch has requested. A percentile is at most 10 % " +
  "too low, and never above the slowest request.";
const LAG =
  "The age of the oldest record that the group has not committed. With thousands of active " +
  "groups on another node, a quiet group's figure can be tens of seconds old.";
const AGE =
  "From a record's timestamp until it arrives. It is unknown if the producer's clock is off, or " +
  "timestamps are event times.";
const READABLE = "From a record's commit until a consumer gets it. A replay does not count.";

export const MEANINGS = new Map([
  ...["Records in", "Records out", "Errors", "Throughput", "Records", "Bytes"].map(
    (label) => /** @type {const} */ ([label, RATE]),
  ),
  ["Produce p99", LATENCY],
  ["Fetch p99", LATENCY],
  ["Latency, p99", LATENCY],
  ["Largest lag", LAG],
  ["Lag in time", LAG],
  ["Lag in records", "A group's row has the 50 topics with the most lag."],
  ["Under-replicated", "Partitions led here whose ISR lacks a replica, such as a demoted one."],
  ["Batches", "The disk space of the node's retained batches."],
  ["Index", "The disk space that locates the batches, and the state of their producers."],
  ["Dead bytes", "Deleted batches and padding, in files that are not reclaimed yet."],
  ["Spare files", "Disk space that is allocated for later writes."],
  [
    "Age that fits",
    "Older records are deleted to keep the disk below log.retention.disk.percent. It is unknown " +
      "without that key, and while the node has no records that may be deleted.",
  ],
  ["Stored", "The bytes of all replicas. Those in an object store are shown as remote."],
  ["Remote", "The bytes in the object store. They are unknown until each leader has listed them."],
  [
    "Busiest topics",
    "With thousands of active topics on another node, a quiet topic's row can be tens of seconds " +
      "old.",
  ],
  [
    "Lag",
    "A topic's lag is unknown if the mirror's report is older than 30 s, or the node does not " +
      "respond. The sum is then unknown too, except for promoted topics and backups whose source " +
      "is deleted. thalweg mirror status with --from measures it now.",
  ],
  ["Moves", "The rate is how fast the bytes left have shrunk in the last 30 s."],
  [
    "Map",
    "A node is silent after 4 s without figures, and its rates leave the sums. That also happens " +
      "if it has neither console nor metrics, or has a saturated link.",
  ],
  [
    "Clients",
    "A client is a user, a client id and a host. Its figures are means of the last minute, with " +
      "its closed connections.",
  ],
  ["Age on arrival", AGE],
  ["Before the broker", AGE],
  ["Until the commit", "From a record's arrival until consumers may read it."],
  ["Readable for", READABLE],
  ["Until the fetch", READABLE],
  ["Own core", "The share of requests that arrived at the core that owns their partitions."],
  [
    "Recent denials",
    "The latest 50. A burst is sampled, and the audit log has or counts the others.",
  ],
  [
    "Time range",
    "History has a point for each second of ten minutes, and a mean for each minute of a day. " +
      "Charts of more than 60 points show means of five, except for latency. since=SECONDS in " +
      "the address starts them at that Unix time.",
  ],
]);
