// One group: lag over time, members and committed offsets.

import { h } from "../dom.js";
import { compact, duration, exact, plural, sentence, words } from "../format.js";
import { load } from "../poll.js";
import { listing, localTable, numberColumn, table } from "../table.js";
import {
  breadcrumb,
  button,
  card,
  empty,
  groupStatus,
  historyCard,
  link,
  loaded,
  muted,
  name,
  notice,
  pageHeader,
  rangePicker,
  stat,
} from "../widgets.js";
import { openReset } from "./reset.js";

const STATUS_MEANINGS = new Map([
  ["falling_behind", "The group commits, but its lag keeps growing. It may need more members."],
  ["stalled", "The group has members and lag, but its offsets do not advance."],
  ["stopped", "The group has lag, and nobody is consuming for it."],
  ["rewound", "The group's offsets have moved back, so it reads records again."],
]);
const ASSIGNED_PARTITIONS_MAX = 12;

/** @type {Column<Member>[]} */
const MEMBER_COLUMNS = [
  { label: "Client", sort: "client_id", cell: (it) => name(it.client_id) },
  { label: "Host", sort: "host", cell: (it) => it.host },
  { label: "Member id", kind: "optional", cell: (it) => muted(name(it.member_id)) },
  { label: "Partitions", cell: assignment },
];

/** @type {Column<GroupRow["topics"][number]>[]} */
const TOPIC_LAG_COLUMNS = [
  { label: "Topic", cell: (it) => link("topics", it.topic) },
  numberColumn("Lag in records", "lag_records", exact),
  numberColumn("Lag in time", "lag_seconds", duration),
];

/** @type {Page} */
export const groupPage = (group) => () => {
  const described = load("group", { name: group });
  const row = load("groups", { name: group }).data?.rows[0];
  const { data } = described;
  const reset =
    data && button("Reset offsets", () => openReset(data), { "aria-keyshortcuts": "r" });
  const summary = [
    data && `${words(data.kind)} group`,
    data?.state,
    row && `coordinated by node ${row.node}`,
  ];
  const subject = { of: "group", name: group };
  const series = (/** @type {string} */ name) => [{ name, label: "Lag", color: "second" }];
  const meaning = row?.is_silent
    ? "The group's coordinator sends no figures."
    : STATUS_MEANINGS.get(row?.status ?? "");
  return [
    pageHeader(
      [breadcrumb("groups", group), row && groupStatus(row)],
      summary.filter(Boolean).join(" · "),
      row && rangePicker(),
      reset,
    ),
    row && [
      [meaning, ...row.notes].map((note) => note && notice("warn", sentence(note))),
      stats(row),
      h(
        "div.columns",
        {},
        historyCard("Lag in time", subject, series("lag_seconds"), duration),
        historyCard("Lag in records", subject, series("lag_records"), compact),
      ),
      row.topics.length > 1 &&
        card(
          "Topics",
          table(TOPIC_LAG_COLUMNS, row.topics, (it) => it.topic),
        ),
    ],
    loaded(described, (it) => [offsets(it), members(it)]),
  ];
};

/** @param {GroupRow} row */
function stats(row) {
  return h(
    "dl.stats",
    {},
    stat("Lag in time", duration(row.lag_seconds), "age of the oldest uncommitted record"),
    stat("Lag in records", exact(row.lag_records), `in ${plural(row.topics.length, "topic")}`),
    stat("Members", exact(row.members), plural(row.rebalances, "rebalance")),
  );
}

/** @param {Group} group */
function offsets(group) {
  const clients = new Map(group.members.map((it) => [it.member_id, it.client_id]));
  /** @type {Column<Commit>[]} */
  const columns = [
    { label: "Topic", sort: "topic", cell: (it) => link("topics", it.topic) },
    { label: "Partition", sort: "partition", cell: (it) => it.partition },
    {
      label: "Client",
      kind: "optional",
      cell: (it) => name(clients.get(it.member_id ?? "") ?? null),
    },
    numberColumn("Committed", "committed", exact),
    numberColumn("End offset", "end_offset", exact),
    numberColumn("Lag", "lag", exact),
  ];
  const body =
    group.offsets.length === 0
      ? empty("No committed offsets")
      : localTable(columns, group.offsets, (it) => `${it.topic} ${it.partition}`, listing("topic"));
  return card("Offsets", body);
}

/** @param {Group} group */
function members(group) {
  const state = listing("client_id", "asc", "member_");
  const body =
    group.members.length === 0
      ? empty("No members", "No consumer of this group is running.")
      : localTable(MEMBER_COLUMNS, group.members, (it) => it.member_id, state);
  return card("Members", body);
}

/** @param {Member} member */
function assignment({ partitions }) {
  const shown = partitions.slice(0, ASSIGNED_PARTITIONS_MAX);
  const topics = [...new Set(shown.map((it) => it.topic))].map((topic) => {
    const numbers = shown.filter((it) => it.topic === topic).map((it) => it.partition);
    return h("div", {}, link("topics", topic), ` ${numbers.join(", ")}`);
  });
  const more = partitions.length - shown.length;
  return [
    topics,
    more > 0 && muted(`and ${exact(more)} more`),
    shown.length === 0 && muted("None"),
  ];
}
