// One client: what it does as a producer and as a consumer, and its connections.

import { h } from "../dom.js";
import { byteRate, bytes, compact, delay, exact, latency, percent, rate } from "../format.js";
import { load } from "../poll.js";
import { parameter } from "../route.js";
import { table } from "../table.js";
import {
  breadcrumb,
  card,
  empty,
  loaded,
  muted,
  name,
  pageHeader,
  partialNotice,
  stat,
  topicLinks,
} from "../widgets.js";
import { CLIENT_COLUMNS, clientKey } from "./clients.js";
import { findingsNotice } from "./findings.js";

const GONE = "A client is listed until a minute after its last connection.";

/** @type {Page} */
export const clientPage = (id) => () => {
  const [user, host] = [parameter("user"), parameter("host")];
  // A query has no empty values, so the clients without an id come first among the others.
  const list = load("clients", { client_id: id, user, host, sort: "client_id" });
  const rows = list.data?.rows.filter((it) => it.client_id === id) ?? [];
  const summary = rows.length === 1 && identity(rows[0]);
  return [
    pageHeader(breadcrumb("clients", id || "No client id"), summary),
    partialNotice(list.data, "the figures may be too low"),
    loaded(list, () => {
      if (rows.length === 1) return details(rows[0]);
      if (rows.length === 0) return empty("No such client", GONE);
      const all = table(Object.values(CLIENT_COLUMNS), rows, clientKey);
      return card("Several users or hosts have this client id", all);
    }),
  ];
};

/** @param {ClientRow} it */
const identity = (it) => [
  ["User ", name(it.user), ` on ${it.host} · `],
  it.software ? name(it.software) : "unknown library",
  " · means of the last minute",
];

/** @param {ClientRow} it */
function details(it) {
  const nodes = it.nodes.length > 0 && `to node ${it.nodes.join(", ")}`;
  return [
    findingsNotice(it.findings),
    it.producer && section("Producer", it.produces, producerStats(it.producer)),
    it.consumer && section("Consumer", it.consumes, consumerStats(it.consumer)),
    section(
      "Connections",
      [],
      [
        stat("Open", exact(it.connections), nodes),
        stat("New connections", rate(it.new_connections_per_second)),
        stat("New producer ids", rate(it.new_producer_ids_per_second)),
        stat("Requests", rate(it.requests_per_second), `${rate(it.errors_per_second)} errors`),
        stat("Throttled", percent(it.throttled_share), "of the time"),
        stat("Own core", percent(it.own_core_share), "of its requests"),
      ],
    ),
  ];
}

/** @param {string} title @param {string[]} topics @param {Child} stats */
const section = (title, topics, stats) =>
  card(title, h("dl.stats", {}, stats), topics.length > 0 && muted(topicLinks(topics)));

/** @param {ProducerFigures} it */
function producerStats(it) {
  const age = it.age_seconds === null ? "as with a wrong clock or event times" : "of records";
  return [
    stat("Writes", rate(it.records_per_second), byteRate(it.bytes_per_second)),
    stat("Age on arrival", delay(it.age_seconds), age),
    stat("Records per batch", compact(it.records_per_batch)),
    stat("Acks", name(it.acks), `after ${latency(it.ack_seconds)} in the broker`),
    stat("Codec", name(it.codec)),
  ];
}

/** @param {ConsumerFigures} it */
function consumerStats(it) {
  const readable = it.readable_seconds === null ? "as in a replay, or while idle" : "when fetched";
  return [
    stat("Reads", rate(it.records_per_second), byteRate(it.bytes_per_second)),
    stat("Readable for", delay(it.readable_seconds), readable),
    stat("Between fetches", latency(it.fetch_interval_seconds), "of one connection"),
    stat("Min bytes", bytes(it.min_bytes), "for which a fetch waits"),
    stat("Max wait", latency(it.max_wait_seconds), "of a fetch"),
  ];
}
