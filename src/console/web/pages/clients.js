// The list of connected clients.

import { h } from "../dom.js";
import { byteRate, exact, percent, plural, rate } from "../format.js";
import { load } from "../poll.js";
import { filterBox, listing, numberColumn, pagedTable } from "../table.js";
import {
  badge,
  empty,
  loaded,
  muted,
  name,
  pageHeader,
  partialNotice,
  topicLinks,
} from "../widgets.js";

/** @param {Child} first @param {Child} second */
const twoLines = (first, second) => [first, h("small.muted", {}, second)];

/** @param {string} verb @param {string[]} topics */
const uses = (verb, topics) =>
  topics.length > 0 && h("div", {}, muted(verb), topicLinks(topics, 2));

/** @type {Record<string, Column<ClientRow>>} */
export const CLIENT_COLUMNS = {
  client: {
    label: "Client",
    sort: "client_id",
    cell: (it) => twoLines(name(it.client_id), it.software && name(it.software)),
  },
  user: { label: "User", sort: "user", cell: (it) => twoLines(name(it.user), it.host) },
  topics: {
    label: "Topics",
    kind: "optional",
    cell: (it) => [uses("writes ", it.produces), uses("reads ", it.consumes)],
  },
  connections: {
    label: "Connections",
    sort: "connections",
    kind: "number optional",
    cell: (it) => twoLines(exact(it.connections), `to node ${it.nodes.join(", ")}`),
  },
  requests: numberColumn("Requests", "requests_per_second", rate),
  bytesIn: numberColumn("Bytes in", "in_bytes_per_second", byteRate),
  bytesOut: numberColumn("Bytes out", "out_bytes_per_second", byteRate),
  throttled: {
    label: "Throttled",
    sort: "throttled_share",
    kind: "number optional",
    hint: "The share of time in which a quota paused this client",
    cell: ({ throttled_share: share }) => (share ? badge(percent(share), "warn") : percent(share)),
  },
  core: {
    label: "Own core",
    sort: "own_core_share",
    kind: "number optional",
    hint: "The share of requests that arrived at the core that owns their partitions",
    cell: (it) => percent(it.own_core_share),
  },
};

/** @param {ClientRow} it */
export const clientKey = (it) => JSON.stringify([it.user, it.client_id, it.host, it.software]);

/** @type {Page} */
export const clientsPage = () => () => {
  const state = listing("client_id");
  const clients = load("clients", state.query);
  const body = loaded(clients, (list) => {
    if (list.total > 0) return pagedTable(Object.values(CLIENT_COLUMNS), list, clientKey, state);
    if (state.query.filter) return empty("No client matches", "Try a shorter filter.");
    return empty(
      "No clients are connected",
      "Any Kafka client will do, or:",
      "thalweg produce orders",
    );
  });
  return [
    pageHeader("Clients", clients.data && plural(clients.data.total, "client")),
    partialNotice(clients.data, "its clients are missing"),
    h("section.card", {}, h("header", {}, filterBox("Filter clients", state)), body),
  ];
};
