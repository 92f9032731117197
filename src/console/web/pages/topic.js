// One topic: rates, delays, partitions, who produces and consumes, and configs.

import { session } from "../api.js";
import { meter, stackedBar } from "../charts.js";
import { h } from "../dom.js";
import { byteRate, bytes, delay, exact, latency, plural, rate } from "../format.js";
import { load } from "../poll.js";
import { href, route } from "../route.js";
import { listing, localTable, numberColumn, table } from "../table.js";
import {
  badge,
  breadcrumb,
  card,
  empty,
  historyCard,
  inAndOut,
  loaded,
  pageHeader,
  partialNotice,
  rangePicker,
  stat,
} from "../widgets.js";
import { CLIENT_COLUMNS, clientKey } from "./clients.js";
import { durabilityBadge, topicConfigs } from "./configs.js";
import { findingsNotice } from "./findings.js";
import { GROUP_COLUMNS } from "./groups.js";
import { topicActions } from "./manage.js";
import { mirrorNotice } from "./mirror.js";

/** @typedef {Partition & {rate: Figure, share: number}} PartitionRow */

/** The rates of partitions are measured over this many polls. */
const SAMPLES_MAX = 5;

/** The parts of a record's time, in their order. */
const DELAYS = /** @type {const} */ ([
  { field: "before_broker", label: "Before the broker", color: "first" },
  { field: "until_commit", label: "Until the commit", color: "stage-queue" },
  { field: "until_fetch", label: "Until the fetch", color: "second" },
]);

/** @type {(isTiered: boolean) => Column<PartitionRow>[]} */
const partitionColumns = (isTiered) => [
  { label: "Partition", sort: "partition", cell: (it) => it.partition },
  { label: "Leader", sort: "leader", cell: (it) => it.leader ?? badge("No leader", "bad") },
  { label: "Replicas", kind: "optional", cell: replicas },
  numberColumn("Start offset", "start_offset", exact, "optional"),
  numberColumn("End offset", "end_offset", exact),
  numberColumn(isTiered ? "Local" : "Size", "size_bytes", bytes),
  ...(isTiered ? [numberColumn("Remote", "remote_bytes", bytes)] : []),
  numberColumn("Records in", "rate", rate),
  {
    label: "Against the hottest",
    kind: "optional",
    cell: (it) => meter(it.share, `${Math.round(100 * it.share)}% of the hottest partition`),
  },
];

/** @type {Page} */
export function topicPage(topic) {
  /** @type {{atMs: number, ends: Map<number, Decimal | null>}[]} */
  let samples = [];
  return () => {
    const described = load("topic", { name: topic });
    const { data } = described;
    if (!data) return [topicHeader(topic, ""), loaded(described, () => null)];
    if (samples.at(-1)?.atMs !== data.at_ms) {
      const ends = new Map(data.partitions.map((it) => [it.partition, it.end_offset]));
      samples = [...samples, { atMs: data.at_ms, ends }].slice(-SAMPLES_MAX);
    }
    const rows = withRates(data.partitions, samples[0].ends, (data.at_ms - samples[0].atMs) / 1000);
    const columns = partitionColumns(data.is_tiered);
    const state = listing("partition");
    const sortByRate = () => state.change({ sort: "rate", order: "desc" });
    const subject = { of: "topic", name: topic };
    const row = load("topics", { name: topic }).data?.rows[0];
    const copies = plural(rows[0]?.replicas.length ?? 0, "replica");
    const summary = [`${plural(rows.length, "partition")} · ${copies} `, durabilityBadge(data)];
    const traffic = row && load("traffic", { name: topic });
    const query = { topic, sort: "findings", order: "desc" };
    const users = session.may_describe_cluster ? load("clients", query) : undefined;
    return [
      topicHeader(topic, summary, rangePicker(), topicActions(data)),
      mirrorNotice(data),
      findings(topic, traffic?.data, users?.data),
      stats(data, row),
      traffic && card("Where the records' time goes", loaded(traffic, delays)),
      row &&
        h(
          "div.columns",
          {},
          historyCard("Records", subject, inAndOut("records"), rate),
          historyCard("Bytes", subject, inAndOut("bytes"), byteRate),
        ),
      h("div.columns", {}, groups(topic), users && clients(topic, users)),
      card(
        "Partitions",
        loaded(described, () => localTable(columns, rows, (it) => it.partition, state)),
        h("button.small", { onclick: sortByRate }, "Hottest first"),
      ),
      topicConfigs(data),
    ];
  };
}

/** @param {string} topic @param {Child} summary @param {Child[]} actions */
export function topicHeader(topic, summary, ...actions) {
  /** @param {string} label @param {string} tab @param {string} [key] */
  const tab = (label, tab, key) =>
    h(
      "a",
      {
        href: href("topics", topic, tab),
        "aria-current": route.tab === tab && "page",
        "aria-keyshortcuts": key,
      },
      label,
    );
  return [
    pageHeader(breadcrumb("topics", topic), summary, actions),
    h("nav.tabs", { "aria-label": "Topic" }, tab("Details", ""), tab("Messages", "messages", "m")),
  ];
}

/**
 * @param {Partition[]} partitions
 * @param {Map<number, Decimal | null>} earlier The end offsets of `seconds` ago.
 * @param {number} seconds
 * @returns {PartitionRow[]}
 */
function withRates(partitions, earlier, seconds) {
  const rates = partitions.map(({ partition, end_offset: end }) => {
    const before = earlier.get(partition);
    if (!end || !before || seconds <= 0) return null;
    return Math.max(0, Number(BigInt(end) - BigInt(before))) / seconds;
  });
  const hottest = rates.reduce((/** @type {number} */ most, it) => Math.max(most, it ?? 0), 0);
  return partitions.map((it, index) => ({
    ...it,
    rate: rates[index],
    share: (rates[index] ?? 0) / (hottest || 1),
  }));
}

/** @param {Partition} it */
function replicas(it) {
  return it.replicas.map((node) =>
    it.isr.includes(node) ? badge(String(node)) : badge(`node ${node} out of sync`, "warn"),
  );
}

/** @param {Topic} topic @param {TopicRow} [row] */
function stats({ partitions, is_tiered: isTiered }, row) {
  const isKnown = partitions.every((it) => it.start_offset && it.end_offset);
  const offsets = partitions.reduce(
    (sum, it) => sum + BigInt(it.end_offset ?? 0) - BigInt(it.start_offset ?? 0),
    0n,
  );
  const lacking = partitions.filter((it) => it.isr.length < it.replicas.length).length;
  return h(
    "dl.stats",
    {},
    stat("Records in", rate(row?.in_records_per_second), byteRate(row?.in_bytes_per_second)),
    stat("Records out", rate(row?.out_records_per_second), byteRate(row?.out_bytes_per_second)),
    stat("Stored", bytes(row?.stored_bytes), isKnown && plural(offsets, "offset")),
    isTiered && stat("Remote", bytes(remoteBytes(partitions)), "in the object store"),
    stat("Errors", rate(row?.errors_per_second), "in Produce and Fetch"),
    stat("Under-replicated", exact(lacking), `of ${plural(partitions.length, "partition")}`),
  );
}

/** @param {string} topic @param {Traffic} [traffic] @param {List<ClientRow>} [users] */
function findings(topic, traffic, users) {
  const concerns = (/** @type {ClientRow} */ client, /** @type {Finding} */ it) => {
    const topics = it.kind === "fetch_min_bytes" ? client.consumes : client.produces;
    return it.topic === null ? topics.includes(topic) : it.topic === topic;
  };
  const ofClients = users?.rows.flatMap((row) => row.findings.filter((it) => concerns(row, it)));
  return findingsNotice([...(traffic?.findings ?? []), ...(ofClients ?? [])]);
}

/** @param {Traffic} traffic */
function delays(traffic) {
  const parts = DELAYS.map((it) => ({ ...it, ...traffic.delays[it.field] }));
  // With a part unknown, the shares of the others would mislead.
  const isKnown = parts.every((it) => it.mean_seconds !== null);
  const shares = parts.map((it) => ({ ...it, value: it.mean_seconds ?? 0 }));
  const figures = parts.map(({ label, color, mean_seconds: mean, p99_seconds: p99 }) => {
    const detail = mean !== null && `mean of a minute · p99 ${latency(p99)}`;
    return stat(label, h("span.key", { class: color }, delay(mean)), detail);
  });
  return [
    partialNotice(traffic, "its records are missing"),
    isKnown && h("div.delays", {}, stackedBar(shares)),
    h("dl.stats", {}, figures),
  ];
}

/** Returns the sum, or null if any part is unknown. @param {Partition[]} partitions */
function remoteBytes(partitions) {
  if (partitions.some((it) => it.remote_bytes === null)) return null;
  return partitions.reduce((sum, it) => sum + (it.remote_bytes ?? 0), 0);
}

/** @param {string} topic */
function groups(topic) {
  const { name, status, records, seconds } = GROUP_COLUMNS;
  const list = load("groups", { topic, sort: "name" });
  const body = loaded(list, ({ rows }) => {
    if (rows.length === 0) return empty("No group consumes this topic");
    return table([name, status, records, seconds], rows, (it) => it.name);
  });
  return card("Groups", [partialNotice(list.data, "some groups may be missing"), body]);
}

/** @param {string} topic @param {Resource<List<ClientRow>>} list */
function clients(topic, list) {
  /** @type {Column<ClientRow>} */
  const role = {
    label: "Role",
    cell: (it) => [
      it.produces.includes(topic) && badge("Producer", "info"),
      it.consumes.includes(topic) && badge("Consumer"),
    ],
  };
  const columns = [CLIENT_COLUMNS.client, CLIENT_COLUMNS.user, role];
  const body = loaded(list, ({ rows }) =>
    rows.length > 0 ? table(columns, rows, clientKey) : empty("No client uses this topic now"),
  );
  return card("Clients", body);
}
