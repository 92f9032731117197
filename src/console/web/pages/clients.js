// The list of the last minute's clients.

import { h } from "../dom.js";
import { byteRate, delay, exact, percent, plural, rate } from "../format.js";
import { MEANINGS } from "../meanings.js";
import { load } from "../poll.js";
import { filterBox, listing, numberColumn, pagedTable } from "../table.js";
import {
  badge,
  count,
  empty,
  loaded,
  muted,
  name,
  notice,
  pageHeader,
  partialNotice,
  starting,
  topicLinks,
} from "../widgets.js";
import { clientLink, findingsNotice } from "./findings.js";

/** @param {Child} first @param {Child} second */
const twoLines = (first, second) => [first, h("small.muted", {}, second)];

/** @param {string} verb @param {string[]} topics */
const uses = (verb, topics) =>
  topics.length > 0 && h("div", {}, muted(verb), topicLinks(topics, 2));

/**
 * @param {string} label @param {Column<ClientRow>["sort"]} sort
 * @param {(row: ClientRow) => Figure | undefined} seconds Undefined if the client lacks the role.
 * @returns {Column<ClientRow>}
 */
function delayColumn(label, sort, seconds) {
  const cell = (/** @type {ClientRow} */ it) => seconds(it) !== undefined && delay(seconds(it));
  return { label, sort, kind: "number", hint: MEANINGS.get(label), cell };
}

/** @type {Record<string, Column<ClientRow>>} */
export const CLIENT_COLUMNS = {
  client: {
    label: "Client",
    sort: "client_id",
    cell: (it) => [
      twoLines(clientLink(it), it.software && name(it.software)),
      it.findings.length > 0 && badge(plural(it.findings.length, "finding"), "warn"),
    ],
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
    cell: (it) => twoLines(exact(it.connections), `${rate(it.new_connections_per_second)} new`),
  },
  requests: numberColumn("Requests", "requests_per_second", rate, "optional"),
  bytesIn: numberColumn("Bytes in", "in_bytes_per_second", byteRate),
  bytesOut: numberColumn("Bytes out", "out_bytes_per_second", byteRate),
  age: delayColumn("Age on arrival", "age_seconds", (it) => it.producer?.age_seconds),
  readable: delayColumn("Readable for", "readable_seconds", (it) => it.consumer?.readable_seconds),
  throttled: {
    label: "Throttled",
    sort: "throttled_share",
    kind: "number optional",
    hint: "The share of time in which a quota paused this client",
    cell: ({ throttled_share: share }) => (share ? badge(percent(share), "warn") : percent(share)),
  },
};

/** @param {ClientRow} it */
export const clientKey = (it) => JSON.stringify([it.user, it.client_id, it.host]);

/** @type {Page} */
export const clientsPage = () => () => {
  const state = listing("client_id");
  const clients = load("clients", state.query);
  const body = loaded(clients, (list) => {
    if (list.total > 0) return pagedTable(Object.values(CLIENT_COLUMNS), list, clientKey, state);
    if (list.is_starting) return starting();
    if (state.query.filter) return empty("No client matches", "Try a shorter filter.");
    return empty(
      "No clients are connected",
      "Any Kafka client will do, or:",
      "thalweg produce orders",
    );
  });
  return [
    pageHeader("Clients", count(clients.data, "client")),
    partialNotice(clients.data, "its clients are missing"),
    clients.data?.is_truncated &&
      notice("info", "There are too many clients, so those with the least traffic are missing."),
    findingsNotice(clients.data?.findings ?? []),
    h("section.card", {}, h("header", {}, filterBox("Filter clients", state)), body),
  ];
};
