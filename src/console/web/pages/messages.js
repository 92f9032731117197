// A topic's records: browse, search, tail, export and produce.

import { queryString } from "../api.js";
import { meter } from "../charts.js";
import { h } from "../dom.js";
import { bytes, exact, percent, plural, printable } from "../format.js";
import { load } from "../poll.js";
import { href, parameter, route, setQuery } from "../route.js";
import { button, changeButton, empty, failure, muted, notice, toast } from "../widgets.js";
import { openExport } from "./export.js";
import { STATE_TOPIC } from "./mirror.js";
import { openProduce, openProduceAgain } from "./produce.js";
import { Reader } from "./reader.js";
import { recordTable } from "./records.js";
import { columns, noMatch, readQuery, searchForm, withLocalTime } from "./search.js";
import { topicHeader } from "./topic.js";

/** @type {Page} */
export function messagesPage(topic, signal) {
  const onRecreated = () => {
    toast("The topic was created again, so these are the new topic's records");
    restart({});
  };
  let reader = new Reader(topic, readQuery(), signal, onRecreated);
  void reader.run();
  const restart = (/** @type {Query} */ changes) => {
    setQuery(changes);
    reader.stop();
    reader = new Reader(topic, readQuery(), signal, onRecreated);
    void reader.run();
  };
  const form = searchForm(restart);
  const toggleTail = () => {
    if (reader.isTail && reader.running) reader.stop();
    else if (!form.isValid() || form.submitTyped({ tail: true })) return;
    else if (reader.isTail) void reader.run();
    else restart({ tail: true });
  };
  const exportRecords = () => {
    if (!form.isValid()) return;
    form.submitTyped({});
    openExport(topic, reader);
  };
  const onWritten = () => reader.isTail || restart({});
  const produce = () => openProduce(topic, reader.records, onWritten);
  return () => {
    const tailLabel = !reader.isTail ? "Tail" : reader.running ? "Pause" : "Resume";
    return [
      topicHeader(
        topic,
        "Reading here joins no group and commits nothing",
        button(tailLabel, toggleTail, { "aria-keyshortcuts": "l" }),
        button("Export", exportRecords),
        !isInternal(topic) &&
          changeButton("Produce", produce, { class: "primary", "aria-keyshortcuts": "n" }),
      ),
      h("section.card", {}, form.draw(), status(reader), results(topic, reader, onWritten)),
    ];
  };
}

/** Returns whether only the brokers or the mirror may write a topic. @param {string} name */
const isInternal = (name) =>
  name === STATE_TOPIC ||
  (name.startsWith("__") && load("topics", { name }).data?.rows[0]?.is_internal !== false);

/** Says how far the reader has come, and what it has left out. @param {Reader} reader */
function status(reader) {
  const { last, running, isTail, skipped } = reader;
  if (!last) return null;
  const isSearch = parameter("search") !== "";
  const [count, shown] = [reader.matchedRecords, reader.records.length];
  const scanned = `${plural(reader.scannedRecords, "record")} (${bytes(reader.scannedBytes)} read)`;
  const order = reader.isReversed || reader.isBackward ? "newest first" : "oldest first";
  const found = isSearch
    ? `${exact(count)} found in ${scanned}, ${order}`
    : `${plural(count, "record")}, ${order}`;
  const why = isTail ? "to keep up" : "that were deleted";
  const progress = last.is_complete ? "Searched to the end" : `${percent(last.progress)} searched`;
  return h(
    "div.status",
    {},
    isTail && h("b.dot", { class: running ? "good" : "warn" }, running ? "Tailing" : "Paused"),
    h("span", { role: isTail ? null : "status" }, found),
    shown < count && muted(`Showing ${exact(shown)}`),
    skipped > 0n && muted(`Skipped ${plural(skipped, "record")} ${why}`),
    isSearch && !isTail && [meter(last.progress, progress), muted(progress), moreButton(reader)],
  );
}

/** @param {Reader} reader */
function moreButton(reader) {
  if (reader.isReversed || (reader.isBackward && reader.last?.is_complete)) return null;
  const label = reader.running ? "Stop" : reader.last?.is_complete ? "Check for more" : "Continue";
  return button(label, () => (reader.running ? reader.stop() : reader.run()), { class: "small" });
}

/** @param {string} topic @param {Reader} reader @param {() => void} onWritten */
function results(topic, reader, onWritten) {
  const { last, error, records } = reader;
  if (!last) return error ? failure(withLocalTime(error)) : h("p.loading", {}, "Reading…");
  const missing = last.unavailable_partitions;
  const offset = linkedOffset();
  const linked = records.find((it) => it.offset === offset);
  const isGone = offset && !linked && (records.length > 0 || last.is_complete);
  const problems = [
    isGone &&
      notice(
        "warn",
        `No record is at offset ${exact(offset)}. It may be deleted, not written yet, `,
        "uncommitted, or the marker of a transaction.",
      ),
    omissions(reader),
    error && notice("bad", error.message),
    missing.length > 0 &&
      notice(
        "warn",
        `Not read: ${plural(missing.length, "partition")}. `,
        `Partition ${missing[0].partition}: ${missing[0].message}`,
      ),
  ];
  if (records.length > 0) {
    return [
      problems,
      recordTable(records, {
        topic,
        linked,
        columns: columns(),
        // A running tail would push the expanded record out of sight.
        onExpand: () => reader.isTail && reader.stop(),
        produceAgain: isInternal(topic) ? null : (it) => openProduceAgain(topic, it, onWritten),
      }),
      moreButton(reader) && h("footer", {}, moreButton(reader)),
    ];
  }
  if (reader.running && !reader.isTail) return [problems, h("p.loading", {}, "Searching…")];
  if (parameter("search") && reader.scannedRecords > 0) return [problems, noMatch(reader)];
  if (reader.uncommittedOffsets > 0n) return [problems, empty("No committed records here yet")];
  if (reader.isTail) return [problems, empty("No records yet", "New ones appear here.")];
  return [problems, noRecords(topic)];
}

/** @param {string} topic */
function noRecords(topic) {
  if (/^(offset|time):/.test(parameter("from")))
    return empty("No records from this start on", "Choose an earlier start.");
  if (isInternal(topic)) return empty("No records here");
  const line = `echo hello | thalweg produce ${topic}`;
  return empty("No records here", "Produce one above, or:", line);
}

/** Returns the address of this page with another query. @param {Query} changes */
const addressWith = (changes) =>
  href(route.section, route.name, route.tab) +
  queryString({ ...Object.fromEntries(route.query), ...changes });

/** Names the records that a read could not decode, compare or reach. @param {Reader} reader */
function omissions({ firstUndecoded: first, undecodedRecords, uncommittedOffsets, conditions }) {
  const start = { partition: first?.partition, from: `offset:${first?.offset}` };
  const record = addressWith({ ...start, search: null, tail: null });
  const refusal = conditions.find((it) => it.compared_values > 0 && it.refusal)?.refusal;
  const wait = uncommittedOffsets === 1n ? "waits" : "wait";
  return [
    first &&
      notice(
        "warn",
        parameter("search") ? "Not decoded, and searched only as bytes: " : "Not decoded: ",
        `${plural(undecodedRecords, "record")}, such as `,
        h("a", { href: record }, `offset ${exact(first.offset)} of partition ${first.partition}`),
        `: ${printable(first.reason)}.`,
      ),
    refusal && notice("warn", `Some values were not compared: ${printable(refusal)}.`),
    uncommittedOffsets > 0n &&
      notice(
        "warn",
        `${plural(uncommittedOffsets, "offset")} ${wait} behind an open transaction. `,
        h("a", { href: addressWith({ uncommitted: true }) }, "Show uncommitted records"),
      ),
  ];
}

/** Returns the offset of the record that the address names, if it names one. */
function linkedOffset() {
  if (!parameter("partition") || parameter("search") || parameter("tail")) return undefined;
  return /^offset:0*(\d+)$/.exec(parameter("from"))?.[1];
}
