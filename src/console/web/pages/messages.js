// A topic's records: browse, search, tail, export and produce.

import { queryString, send } from "../api.js";
import { meter } from "../charts.js";
import { fieldsOf, openForm } from "../dialog.js";
import { h } from "../dom.js";
import { bytes, exact, percent, plural, timestamp } from "../format.js";
import { parameter, setQuery } from "../route.js";
import {
  button,
  changeButton,
  empty,
  failure,
  field,
  input,
  muted,
  notice,
  select,
  valueOf,
} from "../widgets.js";
import { openProduce } from "./produce.js";
import { PAGE_RECORDS, Reader } from "./reader.js";
import { recordTable } from "./records.js";
import { topicHeader } from "./topic.js";

const STARTS = [
  ["", "Newest"],
  ["earliest", "Oldest"],
  ["offset", "Offset"],
  ["time", "Time"],
];
/** The API's parameter for each kind of search, its label, and an example. */
const SEARCHES = [
  ["contains", "Text", "Text in the key or value"],
  ["regex", "Regular expression", "order-\\d+"],
  ["header", "Header", "name or name=value"],
  ["field", "JSON field", "customer.id or customer.id=42"],
];
const DOWNLOAD_MS_MAX = 60_000;

const searchKind = () => SEARCHES.find(([kind]) => kind === parameter("by"))?.[0] ?? "contains";

/** Returns the API's query for the address. @returns {Query} */
function readQuery() {
  const tail = parameter("tail") === "true";
  return {
    partition: parameter("partition"),
    from: (!tail && parameter("from")) || `last:${PAGE_RECORDS}`,
    [searchKind()]: parameter("search"),
    isolation: parameter("uncommitted") && "read_uncommitted",
    tail: tail || null,
  };
}

/** @type {Page} */
export function messagesPage(topic, signal) {
  let reader = new Reader(topic, readQuery(), signal);
  void reader.run();
  const restart = (/** @type {Query} */ changes) => {
    setQuery(changes);
    reader.stop();
    reader = new Reader(topic, readQuery(), signal);
    void reader.run();
  };
  const form = searchForm(restart);
  const toggleTail = () => {
    if (!reader.isTail) restart({ tail: true });
    else if (reader.running) reader.stop();
    else void reader.run();
  };
  const produce = () => openProduce(topic, () => reader.isTail || restart({}));
  return () => {
    const tailLabel = !reader.isTail ? "Tail" : reader.running ? "Pause" : "Resume";
    return [
      topicHeader(
        topic,
        "Reading here joins no group and commits nothing",
        button(tailLabel, toggleTail, { "aria-keyshortcuts": "l" }),
        button("Export", () => openExport(topic, reader)),
        changeButton("Produce", produce, { class: "primary", "aria-keyshortcuts": "n" }),
      ),
      h("section.card", {}, form(), status(reader), results(topic, reader)),
    ];
  };
}

/** @param {(changes: Query) => void} restart */
function searchForm(restart) {
  let [start, kind] = [parameter("from").split(":")[0], searchKind()];
  const onsubmit = (/** @type {Event} */ event) => {
    event.preventDefault();
    const fields = fieldsOf(event);
    // A search of only the newest records would seem to have searched the topic.
    if (start === "" && fields("search")) start = "earliest";
    const at = start === "time" ? new Date(fields("at")).getTime() : fields("at");
    restart({
      from: fields("at") ? `${start}:${at}` : start,
      partition: fields("partition"),
      by: kind === "contains" ? null : kind,
      search: fields("search"),
      uncommitted: fields("uncommitted") && true,
      tail: null,
    });
  };
  return () => {
    const chooseStart = (/** @type {Event} */ event) => (start = valueOf(event));
    const chooseKind = (/** @type {Event} */ event) => (kind = valueOf(event));
    const search = { type: "search", "aria-keyshortcuts": "/", value: parameter("search") };

    return h(
      "form.search",
      { onsubmit, role: "search" },
      field("Start at", select("from", STARTS, { value: start, onchange: chooseStart })),
      startField(start),
      field(
        "Partition",
        input("partition", {
          type: "number",
          min: 0,
          placeholder: "All",
          value: parameter("partition"),
        }),
      ),
      field("Search by", select("by", SEARCHES, { value: kind, onchange: chooseKind })),
      field(
        "Search for",
        input("search", { ...search, placeholder: SEARCHES.find(([it]) => it === kind)?.[2] }),
      ),
      h(
        "label.check",
        { title: "Also show the records of open and aborted transactions" },
        input("uncommitted", { type: "checkbox", checked: parameter("uncommitted") !== "" }),
        "Uncommitted",
      ),
      h("button", {}, "Show"),
    );
  };
}

/** Returns the field for the offset or time to start at. @param {string} start */
function startField(start) {
  const [given, at = ""] = parameter("from").split(":");
  const value = given === start ? at : "";
  if (start === "offset")
    return field("Offset", input("at", { required: true, pattern: "\\d+", value }));
  const time = { type: "datetime-local", step: 1, value: value && timestamp(value).slice(0, 19) };
  return start === "time" && field("Local time", input("at", { required: true, ...time }));
}

/** Says how far the reader has come, and what it has left out. @param {Reader} reader */
function status(reader) {
  const { last, running, isTail, skipped } = reader;
  if (!last) return null;
  const isSearch = Boolean(reader.query[searchKind()]);
  const count = reader.records.length;
  const scanned = `${plural(reader.scannedRecords, "record")} (${bytes(reader.scannedBytes)})`;
  const order = reader.isNewestFirst ? "newest first" : "oldest first";
  const found = isSearch
    ? `${exact(count)} found in ${scanned}`
    : `${plural(count, "record")}, ${order}`;
  const why = isTail ? "to keep up" : "that were deleted";
  const progress = last.is_complete ? "Searched to the end" : `${percent(last.progress)} searched`;
  return h(
    "div.status",
    {},
    isTail && h("b.dot", { class: running ? "good" : "warn" }, running ? "Tailing" : "Paused"),
    h("span", { role: isTail ? null : "status" }, found),
    skipped > 0n && muted(`Skipped ${plural(skipped, "record")} ${why}`),
    isSearch && !isTail && [meter(last.progress, progress), muted(progress), moreButton(reader)],
  );
}

/** @param {Reader} reader */
function moreButton(reader) {
  if (reader.isNewestFirst) return null;
  const label = reader.running ? "Stop" : reader.last?.is_complete ? "Check for more" : "Continue";
  return button(label, () => (reader.running ? reader.stop() : reader.run()), { class: "small" });
}

/** @param {string} topic @param {Reader} reader */
function results(topic, reader) {
  const { last, error, records } = reader;
  if (!last) return error ? failure(error) : h("p.loading", {}, "Reading…");
  const missing = last.unavailable_partitions;
  const problems = [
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
      // A running tail would push the expanded record out of sight.
      recordTable(records, () => reader.isTail && reader.stop()),
      !reader.isNewestFirst && h("footer", {}, moreButton(reader)),
    ];
  }
  if (reader.isTail) return [problems, empty("No records yet", "New ones appear here.")];
  if (reader.running) return [problems, h("p.loading", {}, "Searching…")];
  if (parameter("search"))
    return [problems, empty(last.is_complete ? "No record matches" : "No match so far")];
  return [
    problems,
    empty("No records here", "Produce one above, or:", `echo hello | thalweg produce ${topic}`),
  ];
}

/** @param {string} topic @param {Reader} reader */
function openExport(topic, reader) {
  openForm({
    title: "Export records",
    verb: "Download",
    body: () => [
      h("p.muted", {}, "The export has the start, partition and search that are shown."),
      h(
        "div.fields",
        {},
        field(
          "Format",
          select("format", [
            ["ndjson", "JSON lines"],
            ["csv", "CSV"],
          ]),
        ),
        field(
          "Records, at most",
          input("limit", { type: "number", min: 1, max: 10000, value: "1000", required: true }),
        ),
      ),
    ],
    async action(fields) {
      const [format, limit] = [fields("format"), fields("limit")];
      const from = reader.isNewestFirst ? `last:${limit}` : reader.query.from;
      const query = queryString({ ...reader.query, tail: null, from, format, limit });
      // A plain link could not send the session's token.
      const response = await send("GET", reader.path + query);
      const anchor = document.createElement("a");
      anchor.href = URL.createObjectURL(await response.blob());
      const offered = /filename="([^"]+)"/.exec(response.headers.get("Content-Disposition") ?? "");
      anchor.download = offered?.[1] ?? `${topic}.${format}`;
      anchor.click();
      setTimeout(() => URL.revokeObjectURL(anchor.href), DOWNLOAD_MS_MAX);
      return `Saved ${anchor.download}`;
    },
  });
}
