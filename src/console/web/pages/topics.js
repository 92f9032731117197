// The list of topics.

import { ApiError, call, session, toApiError } from "../api.js";
import { sparkline } from "../charts.js";
import { openForm } from "../dialog.js";
import { h } from "../dom.js";
import { byteRate, bytes, exact, rate, words } from "../format.js";
import { load } from "../poll.js";
import { href, parameter } from "../route.js";
import { filterBox, listing, numberColumn, pagedTable } from "../table.js";
import {
  badge,
  changeButton,
  count,
  empty,
  field,
  input,
  link,
  loaded,
  pageHeader,
  partialNotice,
  select,
  starting,
  toggle,
} from "../widgets.js";
import { DURABILITIES, DURABILITY_HINT } from "./configs.js";

const DEFAULT = "The default";
const CLEANUP_POLICIES = [
  ["", DEFAULT],
  ["delete", "Delete old records"],
  ["compact", "Compact: keep the newest record of each key"],
  ["compact,delete", "Compact and delete"],
];
const RETENTIONS = [
  { key: "retention.ms", label: "Retention time", example: "12h or 7d" },
  { key: "retention.bytes", label: "Retention size per partition", example: "500MiB or 10GiB" },
];

/** @type {Record<string, Column<TopicRow>>} */
export const TOPIC_COLUMNS = {
  name: {
    label: "Topic",
    sort: "name",
    cell: (it) => [
      link("topics", it.name),
      it.is_internal && badge("Internal"),
      it.has_busy_owners && badge("Shards busy", "warn"),
    ],
  },
  partitions: numberColumn("Partitions", "partitions", exact),
  replicas: numberColumn("Replicas", "replication_factor", exact, "optional"),
  recent: { label: "Last 30 s", kind: "optional", cell: (it) => sparkline(it.recent) },
  recordsIn: numberColumn("Records in", "in_records_per_second", rate),
  bytesIn: numberColumn("Bytes in", "in_bytes_per_second", byteRate, "optional"),
  bytesOut: numberColumn("Bytes out", "out_bytes_per_second", byteRate, "optional"),
  errors: numberColumn("Errors", "errors_per_second", rate, "optional"),
  stored: {
    ...numberColumn("Stored", "stored_bytes", bytes),
    cell: (it) => [
      bytes(it.stored_bytes),
      it.is_tiered && h("small.muted", {}, `${bytes(it.remote_bytes)} remote`),
    ],
  },
};

/** @type {Page} */
export const topicsPage = () => () => {
  const state = listing("name");
  const { filter } = state.query;
  const topics = load("topics", { ...state.query, internal: parameter("internal") });
  const create = changeButton("Create topic", openCreate, {
    class: "primary",
    "aria-keyshortcuts": "n",
  });
  const body = loaded(topics, (list) => {
    if (list.total > 0)
      return pagedTable(Object.values(TOPIC_COLUMNS), list, (it) => it.name, state);
    if (!filter || list.is_starting) return noTopics(list);
    return empty("No topic matches", "Try a shorter filter.");
  });
  const tools = h(
    "header",
    {},
    filterBox("Filter topics", state),
    toggle("Internal topics", "internal"),
  );
  return [
    pageHeader("Topics", count(topics.data, "topic"), create),
    partialNotice(topics.data, "the rates and sizes may be too low"),
    h("section.card", {}, tools, body),
  ];
};

/** @param {List<TopicRow>} list */
export function noTopics(list) {
  if (list.is_starting) return starting();
  const line = "thalweg topic create orders --partitions 6";
  return session.login_required
    ? empty("No topics to show", "There are none, or your ACLs hide them. To create one:", line)
    : empty("No topics yet", "Create the first one:", line);
}

/** Returns the configs that the form sets. @param {import("../dialog.js").Fields} fields */
function configsOf(fields) {
  for (const { key, label, example } of RETENTIONS) {
    // The labels name no unit, and whoever types 7 does not mean milliseconds.
    if (/^[+-]?\d+$/.test(fields(key).trim()) && fields(key).trim() !== "-1")
      throw new ApiError(400, `${label} needs a unit, like ${example}`);
  }
  const keys = ["cleanup.policy", ...RETENTIONS.map((it) => it.key)];
  return Object.fromEntries(keys.map((key) => [key, fields(key).trim() || undefined]));
}

/** Throws the error with the form's labels in place of the API's names. @param {unknown} error */
function throwWithLabels(error) {
  const { message } = toApiError(error);
  const labelled = RETENTIONS.reduce(
    (text, { key, label }) => text.replace(new RegExp(`(^|configuration )${key}:`), `${label}:`),
    message.replace(/^field (\w+)/, (_, name) => words(name)),
  );
  throw Object.assign(toApiError(error), { message: labelled });
}

function openCreate() {
  const count = { type: "number", min: 1 };
  const topic = { required: true, maxlength: 249, pattern: "\\s*[A-Za-z0-9._\\-]+\\s*" };
  openForm({
    title: "Create a topic",
    verb: "Create",
    body: () => [
      field("Name", input("name", topic), "Letters, digits, dots, hyphens and underscores."),
      h(
        "div.fields",
        {},
        field("Partitions", input("partitions", { ...count, required: true, value: "6" })),
        field("Replication factor", input("replicas", { ...count, placeholder: DEFAULT })),
      ),
      field("Durability", select("durability", [["", DEFAULT], ...DURABILITIES]), DURABILITY_HINT),
      field("Cleanup policy", select("cleanup.policy", CLEANUP_POLICIES)),
      h(
        "div.fields",
        {},
        RETENTIONS.map(({ key, label, example }) =>
          field(label, input(key, { placeholder: DEFAULT }), `Like ${example}; -1 for no limit.`),
        ),
      ),
    ],
    async action(fields) {
      const body = {
        name: fields("name").trim(),
        partitions: Number(fields("partitions")),
        replication_factor: Number(fields("replicas")) || undefined,
        durability: fields("durability") || undefined,
        configs: configsOf(fields),
      };
      await call("POST", "topics", { body }).catch(throwWithLabels);
      location.hash = href("topics", body.name);
      return `Created the topic ${body.name}`;
    },
  });
}
