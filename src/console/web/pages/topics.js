// The list of topics.

import { call, session } from "../api.js";
import { sparkline } from "../charts.js";
import { openForm } from "../dialog.js";
import { h } from "../dom.js";
import { byteRate, bytes, exact, plural, rate } from "../format.js";
import { load } from "../poll.js";
import { href, parameter } from "../route.js";
import { filterBox, listing, numberColumn, pagedTable } from "../table.js";
import {
  badge,
  changeButton,
  empty,
  field,
  input,
  link,
  loaded,
  pageHeader,
  toggle,
} from "../widgets.js";

/** @type {Record<string, Column<TopicRow>>} */
export const TOPIC_COLUMNS = {
  name: {
    label: "Topic",
    sort: "name",
    cell: (it) => [link("topics", it.name), it.is_internal && badge("Internal")],
  },
  partitions: numberColumn("Partitions", "partitions", exact),
  replicas: numberColumn("Replicas", "replication_factor", exact, "optional"),
  recent: { label: "Last 30 s", kind: "optional", cell: (it) => sparkline(it.recent) },
  recordsIn: numberColumn("Records in", "in_records_per_second", rate),
  bytesIn: numberColumn("Bytes in", "in_bytes_per_second", byteRate, "optional"),
  bytesOut: numberColumn("Bytes out", "out_bytes_per_second", byteRate, "optional"),
  errors: numberColumn("Errors", "errors_per_second", rate, "optional"),
  stored: numberColumn("Stored", "stored_bytes", bytes),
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
    if (list.total === 0)
      return filter ? empty("No topic matches", "Try a shorter filter.") : noTopics();
    return pagedTable(Object.values(TOPIC_COLUMNS), list, (it) => it.name, state);
  });
  const tools = h(
    "header",
    {},
    filterBox("Filter topics", state),
    toggle("Internal topics", "internal"),
  );
  return [
    pageHeader("Topics", topics.data && plural(topics.data.total, "topic"), create),
    h("section.card", {}, tools, body),
  ];
};

export function noTopics() {
  const line = "thalweg topic create orders --partitions 6";
  return session.login_required
    ? empty("No topics to show", "There are none, or your ACLs hide them. To create one:", line)
    : empty("No topics yet", "Create the first one:", line);
}

function openCreate() {
  const count = { type: "number", min: 1 };
  const topic = { required: true, maxlength: 249, pattern: "[A-Za-z0-9._\\-]+" };
  openForm({
    title: "Create a topic",
    verb: "Create",
    body: () => [
      field("Name", input("name", topic), "Letters, digits, dots, hyphens and underscores."),
      h(
        "div.fields",
        {},
        field("Partitions", input("partitions", { ...count, required: true, value: "6" })),
        field("Replication factor", input("replicas", { ...count, placeholder: "The default" })),
      ),
    ],
    async action(fields) {
      const body = {
        name: fields("name"),
        partitions: Number(fields("partitions")),
        replication_factor: Number(fields("replicas")) || undefined,
      };
      await call("POST", "topics", { body });
      location.hash = href("topics", body.name);
      return `Created the topic ${body.name}`;
    },
  });
}
