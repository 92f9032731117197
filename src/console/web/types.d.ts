// The types of the JSON API and of the views, for tsc. This file is not served.
// A number that can exceed 2^53 is a decimal string, and an unknown figure is null.

type Figure = number | null;
type Decimal = string;
type Query = Record<string, string | number | boolean | null | undefined>;
type List<Row> = { total: number; rows: Row[]; is_partial?: boolean; is_starting?: boolean };

interface Session {
  login_required: boolean;
  user: string | null;
  read_only: boolean;
  version: string;
  node: number;
  may_describe_cluster: boolean;
}

interface Rates {
  in_records_per_second: Figure;
  in_bytes_per_second: Figure;
  out_records_per_second: Figure;
  out_bytes_per_second: Figure;
  errors_per_second: Figure;
}

interface Overview extends Rates {
  topics: number;
  partitions: number;
  internal_partitions: number;
  groups: number;
  stored_bytes: Figure;
  max_lag_seconds: Figure;
  is_partial: boolean;
  clients: Figure;
  nodes: Figure;
  silent_nodes: number[];
  produce_p50_seconds: Figure;
  produce_p99_seconds: Figure;
  fetch_p99_seconds: Figure;
}

interface PeerLink {
  node: number;
  is_up: boolean;
  lag_bytes: Figure;
  lag_seconds: Figure;
}

interface NodeRow extends Rates {
  node: number;
  is_local: boolean;
  age_seconds: Figure;
  is_silent: boolean;
  is_ready: boolean;
  is_disk_full: boolean;
  is_controller: boolean;
  connections: Figure;
  leader_partitions: Figure;
  under_replicated_partitions: Figure;
  flush_mean_seconds: Figure;
  shards: { shard: number; load: Figure; partitions: Figure; connections: Figure }[];
  disks: { path: string; free_bytes: number; size_bytes: number }[];
  disk_use: Record<`${"batches" | "index" | "dead" | "spare"}_bytes`, number> | null;
  retention_disk_age_seconds: Figure;
  links: PeerLink[];
}

interface TopicRow extends Rates {
  name: string;
  partitions: number;
  replication_factor: number;
  is_internal: boolean;
  stored_bytes: Figure;
  has_busy_owners: boolean;
  is_tiered: boolean;
  remote_bytes: Figure;
  recent: Figure[];
}

interface GroupRow {
  name: string;
  kind: string;
  members: number;
  rebalances: number;
  status: string;
  notes: string[];
  stuck: { topic: string; partition: number; offset: Decimal; note: string }[];
  is_silent: boolean;
  node: number;
  lag_records: Decimal | null;
  lag_seconds: Figure;
  is_partial: boolean;
  topics: ({ topic: string } & Pick<GroupRow, "lag_records" | "lag_seconds" | "is_partial">)[];
  findings: Finding[];
  recent: Figure[];
}

interface ClientRow {
  user: string | null;
  client_id: string;
  host: string;
  software: string | null;
  nodes: number[];
  connections: number;
  requests_per_second: Figure;
  in_bytes_per_second: Figure;
  out_bytes_per_second: Figure;
  throttled_share: Figure;
  own_core_share: Figure;
  produces: string[];
  consumes: string[];
  is_partial: boolean;
  new_connections_per_second: Figure;
  new_producer_ids_per_second: Figure;
  errors_per_second: Figure;
  producer: ProducerFigures | null;
  consumer: ConsumerFigures | null;
  findings: Finding[];
}

interface ProducerFigures {
  records_per_second: Figure;
  bytes_per_second: Figure;
  records_per_batch: Figure;
  acks: string | null;
  codec: string | null;
  age_seconds: Figure;
  ack_seconds: Figure;
}

interface ConsumerFigures {
  records_per_second: Figure;
  bytes_per_second: Figure;
  min_bytes: Figure;
  max_wait_seconds: Figure;
  fetch_interval_seconds: Figure;
  readable_seconds: Figure;
}

type Finding = { kind: string; message: string } & Record<
  "client_id" | "user" | "host" | "topic" | "group" | "member_id",
  string | null
>;

interface Traffic {
  is_partial: boolean;
  delays: Record<
    "before_broker" | "until_commit" | "until_fetch",
    { mean_seconds: Figure; p99_seconds: Figure }
  >;
  findings: Finding[];
}

interface ApiLatency {
  api: string;
  requests: number;
  mean_seconds: Figure;
  p50_seconds: Figure;
  p99_seconds: Figure;
  stages: { stage: string; mean_seconds: Figure; p99_seconds: Figure }[];
}

interface SlowRequest {
  node: number;
  shard: number;
  api: string;
  client_id: string;
  topic: string | null;
  ended_ms: number;
  total_seconds: number;
  stage_seconds: Record<string, number>;
}

interface Latency {
  window_seconds: number;
  flush_mean_seconds: Figure;
  apis: ApiLatency[];
  slowest: SlowRequest[];
}

interface Denial {
  at_ms: number;
  node: number;
  user: string;
  host: string;
  operation: string;
  resource_type: string;
  resource: string;
}

interface Certificate {
  node: number;
  listener: string;
  remaining_seconds: number;
}

interface Timeline {
  step_seconds: number;
  end_ms: number;
  series: Record<string, Figure[] | undefined>;
}

interface NodeStatus {
  node: number;
  address: string | null;
  state: string;
  roles: string;
  is_voter: boolean;
  is_stopped: boolean;
  slow_cause: "disk" | "process" | "network" | null;
  demoted_by: "operator" | "controller" | null;
  may_stop: boolean;
  why_needed: string | null;
  leads: number;
  replicas: number;
  in_sync: number;
  kept_out_of_isr: number;
}

interface Cluster {
  cluster_id: string;
  controller: Figure;
  is_healthy: boolean;
  has_hidden_topics: boolean;
  cleanup_holds: string[];
  nodes: NodeStatus[];
  moves: Moves;
  findings: { severity: string; message: string; remedy: string | null }[];
}

interface Moves extends List<Move> {
  queued: Figure;
  bytes_left: Figure;
  at_ms: number;
}

interface Move {
  topic: string;
  partition: number;
  adding: number[];
  removing: number[];
  copied_bytes: Figure;
  total_bytes: Figure;
  waits_for: string;
}

interface Partition {
  partition: number;
  leader: Figure;
  replicas: number[];
  isr: number[];
  start_offset: Decimal | null;
  end_offset: Decimal | null;
  size_bytes: Figure;
  /** The bytes in the object store. Null if they are unknown, or the topic is not tiered. */
  remote_bytes: Figure;
}

interface Topic {
  name: string;
  id: string;
  /** When the offsets were read. */
  at_ms: number;
  partitions: Partition[];
  configs_error: string | null;
  configs: Config[];
  is_internal: boolean;
  durability: "flushed" | "relaxed" | null;
  mirror_state: "none" | "mirroring" | "read-only" | null;
  is_tiered: boolean;
}

type CopyState =
  | "copying"
  | "waiting"
  | "stopped"
  | "source-deleted"
  | "not-running"
  | "read-only"
  | "promoted";

interface MirrorRow {
  name: string;
  state: CopyState;
  lag_offsets: Decimal | null;
  age_seconds: Figure;
  reason: string | null;
  is_backup: boolean;
  unverified_partitions: number;
}

interface Mirror extends List<MirrorRow> {
  states: Record<CopyState, number>;
  lag_offsets: Decimal | null;
  errors: string[];
  copied_groups: { total: number; names: string[] };
  moved_groups: { total: number; names: string[] };
}

interface Config {
  name: string;
  value: string | null;
  source: string;
  is_default: boolean;
  is_sensitive: boolean;
}

interface Member {
  member_id: string;
  client_id: string;
  host: string;
  partitions: { topic: string; partition: number }[];
}

interface Commit {
  topic: string;
  partition: number;
  committed: Decimal | null;
  end_offset: Decimal | null;
  lag: Decimal | null;
  member_id: string | null;
}

interface Group {
  name: string;
  kind: string;
  state: string;
  members: Member[];
  offsets: Commit[];
}

interface ResetRow {
  topic: string;
  partition: number;
  current: Decimal | null;
  new: Decimal;
}

interface Acl {
  principal: string;
  host: string;
  operation: string;
  permission: string;
  resource_type: string;
  pattern_type: string;
  resource: string;
}

type Payload = {
  text?: string;
  base64?: string;
  size: number;
  is_truncated?: boolean;
  decoded?: string;
  decoded_as?: string;
  is_decoded_truncated?: boolean;
  is_guess?: boolean;
  type_name?: string;
  decode_error?: string;
  schema_id?: number;
} | null;

interface KafkaRecord {
  partition: number;
  offset: Decimal;
  timestamp_ms: Decimal;
  key: Payload;
  value: Payload;
  headers: { name: string; value: Payload }[];
  omitted_headers?: number;
  columns?: (string | null)[];
  item?: string;
}

interface Condition {
  parameter: string;
  path: string[];
  meaning: string;
  sample: string | null;
  compared_values: number;
  refusal: string | null;
}

interface RecordPage {
  records: KafkaRecord[];
  cursor: string;
  is_complete: boolean;
  skipped: Decimal;
  scanned_records: number;
  matched_records: number;
  scanned_bytes: number;
  progress: number;
  conditions: Condition[];
  undecoded_records: number;
  first_undecoded: { partition: number; offset: Decimal; reason: string } | null;
  offsets_behind_open_transaction: Decimal;
  unavailable_partitions: { partition: number; message: string }[];
}

/** The responses of the routes that pages poll. */
interface Routes {
  session: Session;
  overview: Overview;
  nodes: { rows: NodeRow[] };
  topics: List<TopicRow>;
  groups: List<GroupRow>;
  clients: List<ClientRow> & { is_truncated: boolean; findings: Finding[] };
  latency: Latency;
  security: { denials: Denial[]; certificates: Certificate[] };
  history: Timeline;
  cluster: Cluster;
  topic: Topic;
  traffic: Traffic;
  configs: { node: number; configs: Config[] };
  group: Group;
  mirror: Mirror;
  users: { rows: { name: string; mechanisms: string[] }[] };
  acls: { is_enabled: boolean; rows: Acl[] };
}

/** The last response of a polled route, and the error of the last attempt. */
interface Resource<Data> {
  data?: Data;
  error?: import("./api.js").ApiError;
}

type Handler = (event: never) => unknown;
type Props = Record<string, string | number | boolean | null | undefined | Handler>;
type View = { selector: string; props: Props; children: Child[] };
type Child = View | string | number | false | null | undefined | Child[];

/** A page. Its requests end when `signal` is aborted. It returns the function that draws it. */
type Page = (name: string, signal: AbortSignal) => () => Child;

interface Column<Row> {
  label: string;
  cell: (row: Row) => Child;
  /** The field of the row, or of a client's role, by which this column sorts. */
  sort?: (keyof Row & string) | "age_seconds" | "readable_seconds";
  /** Classes: `number` aligns right, and `optional` is hidden in a narrow window. */
  kind?: string;
  hint?: string;
}
