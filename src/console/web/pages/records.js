// The table of records. A row expands to the whole key, value and headers.

import { queryString } from "../api.js";
import { h } from "../dom.js";
import { UNKNOWN, exact, plural, printable, timestamp } from "../format.js";
import { href, parameter } from "../route.js";
import { button, changeButton, muted, name } from "../widgets.js";
import { headerValue, payloadSection, preview } from "./payload.js";

/**
 * @typedef {object} Table
 * @property {string} topic
 * @property {string[]} columns The paths of the JSON fields that the records come with.
 * @property {KafkaRecord} [linked] The record that the address names. It begins expanded.
 * @property {() => unknown} onExpand
 * @property {((record: KafkaRecord) => void) | null} produceAgain
 */

/** Draws the details; null once closed. @type {WeakMap<KafkaRecord, (() => Child) | null>} */
const expanded = new WeakMap();

/** @param {KafkaRecord[]} records @param {Table} table */
export function recordTable(records, table) {
  const labels = ["Offset", "Partition", "Time", "Key", ...table.columns, "Value"];
  const head = labels.map((label) => h("th", { scope: "col" }, label));
  const body = records.map((it) => rows(it, table));
  const parts = [h("thead", {}, h("tr", {}, head)), h("tbody", {}, body)];
  return h("div.scroll", {}, h("table.records", {}, parts));
}

/** @param {KafkaRecord} record @param {Table} table */
function rows(record, table) {
  const key = `${record.partition} ${record.offset}`;
  if (record === table.linked && !expanded.has(record))
    expanded.set(record, details(record, table));
  const drawDetails = expanded.get(record);
  const toggle = () => {
    expanded.set(record, drawDetails ? null : details(record, table));
    if (!drawDetails) table.onExpand();
  };
  const onclick = (/** @type {Event} */ event) =>
    event.target instanceof HTMLButtonElement || String(getSelection()) || toggle();
  const cells = [
    button(exact(record.offset), toggle, { "aria-expanded": Boolean(drawDetails) }),
    record.partition,
    timestamp(record.timestamp_ms),
    preview(record.key),
    ...(record.columns ?? []).map(fieldCell),
    preview(record.value, record.item),
  ].map((cell) => h("td", {}, cell));
  return [
    h("tr.record", { key, onclick }, cells),
    drawDetails && h("tr.details", { key }, h("td", { colspan: cells.length }, drawDetails())),
  ];
}

/** Shows a string without its quotes and escapes. @param {string | null} json */
function fieldCell(json) {
  if (json === null) return muted(UNKNOWN);
  let text = json;
  try {
    if (json.startsWith('"')) text = JSON.parse(json);
  } catch {
    // A string that was cut is shown as it is written.
  }
  return h("code", { title: printable(text) }, printable(text));
}

/** @param {KafkaRecord} record @param {Table} table @returns {() => Child} */
function details(record, table) {
  const { partition, offset, timestamp_ms: ms, omitted_headers: omitted } = record;
  const key = record.key && payloadSection("Key", record.key);
  const value = payloadSection("Value", record.value);
  const headers = record.headers.map((it) => [
    h("dt", {}, name(it.name)),
    h("dd", {}, headerValue(it.value)),
  ]);
  const kept = ["uncommitted", "key_format", "key_message", "value_format", "value_message"];
  const settings = Object.fromEntries(kept.map((it) => [it, parameter(it)]));
  const query = { partition, from: `offset:${offset}`, ...settings };
  const address = href("topics", table.topic, "messages") + queryString(query);
  const isFieldSearch = parameter("by") === "field" && parameter("search");
  return () => [
    key?.(),
    record.item && [
      h("h3", {}, isFieldSearch ? "First matching item" : "First item"),
      h("p", {}, h("code", {}, printable(record.item))),
    ],
    value(),
    headers.length > 0 && [h("h3", {}, "Headers"), h("dl", {}, headers)],
    omitted && h("p.muted", {}, `Not shown: ${plural(omitted, "header")}`),
    h(
      "p",
      {},
      muted(`Partition ${partition} · timestamp ${ms} (${timestamp(ms)})`),
      h("a", { href: address }, "Link to this record"),
      table.produceAgain &&
        changeButton("Produce again", () => table.produceAgain?.(record), { class: "small" }),
    ),
  ];
}
