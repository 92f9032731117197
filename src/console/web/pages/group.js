// One group: lag over time, members and committed offsets.

import { h } from "../dom.js";
import { compact, duration, exact, lagTime, plural, words } from "../format.js";
import { load } from "../poll.js";
import { href } from "../route.js";
import { listing, localTable, numberColumn, table } from "../table.js";
import {
  badge,
  breadcrumb,
  button,
  card,
  empty,
  groupStatus,
  historyCard,
  link,
  loaded,
  more,
  muted,
  name,
  notice,
  pageHeader,
  rangePicker,
  stat,
} from "../widgets.js";
import { allFindings, findingsNotice } from "./findings.js";
import { deleteGroupButton } from "./manage.js";
import { openReset } from "./reset.js";

const STATUS_MEANINGS = new Map([
  ["falling_behind", "The group commits, but its lag keeps growing. It may need more members."],
  ["stalled", "The group has members, but does not advance in at least one partition."],
  ["stopped", "The group has lag, and nobody is consuming for it."],
  ["rewound", "The group's offsets have moved back, so it reads records again."],
]);
const ASSIGNED_PARTITIONS_MAX = 12;
const NO_OFFSETS = { "aria-disabled": true, title: "The group has no committed offsets" };

/** @type {Column<Member>[]} */
const MEMBER_COLUMNS = [
  { label: "Client", sort: "client_id", cell: (it) => name(it.client_id) },
  { label: "Host", sort: "host", cell: (it) => it.host },
  { label: "Member id", sort: "member_id", cell: (it) => muted(name(it.member_id)) },
  { label: "Partitions", cell: assignment },
];

/** @type {Column<GroupRow["topics"][number]>[]} */
const TOPIC_LAG_COLUMNS = [
  { label: "Topic", cell: (it) => link("topics", it.topic) },
  numberColumn("Lag in records", "lag_records", exact),
  { label: "Lag in time", kind: "number", cell: lagTime },
];

/** @type {Page} */
export const groupPage = (group) => () => {
  const described = load("group", { name: group });
  const row = load("groups", { name: group }).data?.rows[0];
  const { data } = described;
  const refusal = data?.offsets.length === 0 && NO_OFFSETS;
  const reset =
    data &&
    button("Reset offsets", () => openReset(data), { "aria-keyshortcuts": "r", ...refusal });
  const summary = [
    data && `${words(data.kind)} group`,
    data?.state,
    row && `coordinated by node ${row.node}`,
  ];
  const subject = { of: "group", name: group };
  const series = (/** @type {string} */ name) => [{ name, label: "Lag", color: "second" }];
  return [
    pageHeader(
      [breadcrumb("groups", group), row && groupStatus(row)],
      summary.filter(Boolean).join(" · "),
      row && rangePicker(),
      reset,
      data && deleteGroupButton(data),
    ),
    row && [
      findingsNotice([...row.findings, ...fetchFindings(data?.members ?? [])]),
      explanation(row),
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
    loaded(described, (it) => [offsets(it, row?.stuck ?? []), members(it)]),
  ];
};

/** A group keeps up even if its members' fetches wait too long. @param {Member[]} members */
const fetchFindings = (members) =>
  allFindings().filter(
    ({ kind, client_id: id, host }) =>
      kind === "fetch_min_bytes" && members.some((it) => it.client_id === id && it.host === host),
  );

/** Explains the status, with a link to each record that blocks the group. @param {GroupRow} row */
function explanation(row) {
  const meaning = row.is_silent
    ? "The group's coordinator sends no figures."
    : row.stuck.length + row.findings.length === 0 && STATUS_MEANINGS.get(row.status);
  const partial = row.is_partial ? ["A partition has no figures, so the lag may be larger."] : [];
  const lines = [...(meaning ? [meaning] : []), ...partial, ...row.notes].map((note) => {
    const stuck = row.stuck.find((it) => it.note === note);
    return h("p", {}, note, stuck && [" ", recordLink(stuck, stuck.offset, "Show the record")]);
  });
  return lines.length > 0 && notice("warn", lines);
}

/** @param {{topic: string, partition: number}} at @param {Decimal} offset @param {string} text */
function recordLink({ topic, partition }, offset, text) {
  const query = `?partition=${partition}&from=offset:${offset}`;
  return h("a", { href: href("topics", topic, "messages") + query }, text);
}

/** @param {GroupRow} row */
function stats(row) {
  return h(
    "dl.stats",
    {},
    stat("Lag in time", lagTime(row), "age of the oldest uncommitted record"),
    stat("Lag in records", exact(row.lag_records), `in ${plural(row.topics.length, "topic")}`),
    stat("Members", exact(row.members), plural(row.rebalances, "rebalance")),
  );
}

/** @param {Group} group @param {GroupRow["stuck"]} stuck */
function offsets(group, stuck) {
  const isStuck = (/** @type {Commit} */ { topic, partition }) =>
    stuck.some((it) => it.topic === topic && it.partition === partition);
  const rows = group.offsets.map((it) => ({ ...it, rank: isStuck(it) ? 0 : 1 }));
  const state = listing(stuck.length > 0 ? "rank" : "topic");
  const byId = new Map(group.members.map((it) => [it.member_id, it]));
  /** @type {Column<Commit>[]} */
  const columns = [
    { label: "Topic", sort: "topic", cell: (it) => link("topics", it.topic) },
    {
      label: "Partition",
      sort: "partition",
      cell: (it) => [it.partition, isStuck(it) && [" ", badge("Stuck", "bad")]],
    },
    { label: "Member", sort: "member_id", cell: (it) => owner(byId.get(it.member_id ?? "")) },
    {
      label: "Committed",
      sort: "committed",
      kind: "number",
      cell: (it) =>
        it.committed !== null && Number(it.lag) > 0
          ? recordLink(it, it.committed, exact(it.committed))
          : exact(it.committed),
    },
    numberColumn("End offset", "end_offset", exact),
    numberColumn("Lag", "lag", exact),
  ];
  const body =
    group.offsets.length === 0
      ? empty("No committed offsets")
      : localTable(columns, rows, (it) => `${it.topic} ${it.partition}`, state);
  return card("Offsets", body);
}

/** Members can share a client id and a host, but not a member id. @param {Member} [member] */
function owner(member) {
  if (!member) return name(null);
  const id = h("small.muted", {}, name(member.member_id));
  return [name(member.client_id), muted(` on ${member.host}`), id];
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
  if (partitions.length === 0) return muted("None");
  const sorted = partitions.toSorted(
    (a, b) => a.topic.localeCompare(b.topic) || a.partition - b.partition,
  );
  const rest = sorted.splice(ASSIGNED_PARTITIONS_MAX);
  return [byTopic(sorted), more(rest, byTopic)];
}

/** @param {Member["partitions"]} partitions */
function byTopic(partitions) {
  return [...new Set(partitions.map((it) => it.topic))].map((topic) => {
    const numbers = partitions.filter((it) => it.topic === topic).map((it) => it.partition);
    return h("div", {}, link("topics", topic), ` ${numbers.join(", ")}`);
  });
}
