// The overview: health, rates, latency, and the topics and groups that matter most now.

import { session } from "../api.js";
import { h } from "../dom.js";
import { byteRate, bytes, exact, lagTime, latency, plural, rate } from "../format.js";
import { load } from "../poll.js";
import { href } from "../route.js";
import { table } from "../table.js";
import {
  card,
  historyCard,
  inAndOut,
  loaded,
  notice,
  pageHeader,
  rangePicker,
  stat,
} from "../widgets.js";
import { findings, health } from "./cluster.js";
import { allFindings, findingsNotice } from "./findings.js";
import { GROUP_COLUMNS, noGroups } from "./groups.js";
import { TOPIC_COLUMNS, noTopics } from "./topics.js";

const TOP = { order: "desc", limit: 5 };
const P99 = [
  { name: "produce_p99_seconds", label: "Produce", color: "first" },
  { name: "fetch_p99_seconds", label: "Fetch", color: "second" },
];

/** @type {Page} */
export const overviewPage = () => () => {
  const overview = load("overview");
  const cluster = session.may_describe_cluster ? load("cluster") : undefined;
  const silent = overview.data?.silent_nodes ?? [];
  return [
    pageHeader(
      ["Overview", cluster?.data && health(cluster.data)],
      overview.data && summary(overview.data),
      cluster && rangePicker(),
    ),
    cluster && (cluster.data || cluster.error) && loaded(cluster, findings),
    silent.length > 0 && notice("warn", silence(silent)),
    findingsNotice(allFindings()),
    loaded(overview, stats),
    cluster &&
      h(
        "div.columns",
        {},
        historyCard("Throughput", { of: "cluster" }, inAndOut("bytes"), byteRate),
        historyCard("Latency, p99", { of: "cluster" }, P99, latency),
      ),
    h("div.columns", {}, busiestTopics(), slowestGroups()),
  ];
};

/** @param {number[]} nodes */
function silence(nodes) {
  const list = new Intl.ListFormat("en-GB").format(nodes.map(String));
  const groups = "Some groups may be missing.";
  return nodes.length === 1
    ? `Node ${list} sends no figures, so the rates below do not include it. ${groups}`
    : `Nodes ${list} send no figures, so the rates below do not include them. ${groups}`;
}

/** Counts as the findings and the nodes do: with internal topics. @param {Overview} it */
const allPartitions = (it) => it.partitions + it.internal_partitions;

/** @param {Overview} it */
function summary(it) {
  const internal = it.internal_partitions > 0 ? ` (${exact(it.internal_partitions)} internal)` : "";
  const counts = [
    it.nodes !== null && plural(it.nodes, "node"),
    plural(it.topics, "topic"),
    plural(allPartitions(it), "partition") + internal,
    plural(it.groups, "group"),
    it.clients !== null && plural(it.clients, "client"),
  ];
  return counts.filter(Boolean).join(" · ");
}

/** @param {Overview} it */
function stats(it) {
  const lag = lagTime({ lag_seconds: it.max_lag_seconds, is_partial: it.is_partial });
  return h(
    "dl.stats",
    {},
    stat("Records in", rate(it.in_records_per_second), byteRate(it.in_bytes_per_second)),
    stat("Records out", rate(it.out_records_per_second), byteRate(it.out_bytes_per_second)),
    session.may_describe_cluster &&
      stat(
        "Produce p99",
        latency(it.produce_p99_seconds),
        `median ${latency(it.produce_p50_seconds)}`,
      ),
    stat("Largest lag", lag, `of ${plural(it.groups, "group")}`),
    stat("Errors", rate(it.errors_per_second), "in Produce and Fetch"),
    stat("Stored", bytes(it.stored_bytes), `in ${plural(allPartitions(it), "partition")}`),
  );
}

function busiestTopics() {
  const { name, recent, recordsIn, stored } = TOPIC_COLUMNS;
  const body = loaded(load("topics", { sort: "in_records_per_second", ...TOP }), (list) =>
    list.total > 0
      ? table([name, recent, recordsIn, stored], list.rows, (it) => it.name)
      : noTopics(list),
  );
  return card("Busiest topics", body, h("a", { href: href("topics") }, "All topics"));
}

function slowestGroups() {
  const { name, status, records, seconds } = GROUP_COLUMNS;
  const body = loaded(load("groups", { sort: "lag_seconds", ...TOP }), (list) =>
    list.total > 0
      ? table([name, status, records, seconds], list.rows, (it) => it.name)
      : noGroups(list),
  );
  return card("Groups furthest behind", body, h("a", { href: href("groups") }, "All groups"));
}
