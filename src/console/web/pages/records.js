// The table of records. A row expands to the whole key, value and headers.

import { h } from "../dom.js";
import { bytes, exact, printable, timestamp } from "../format.js";
import { indentJson } from "../json.js";
import { badge, button, copyButton, muted, name } from "../widgets.js";

const PREVIEW_CHARS_MAX = 240;
/** A longer document is indented, but not coloured. */
const COLOURED_TOKENS_MAX = 5000;

/** The details of expanded records, formatted once. @type {WeakMap<KafkaRecord, Child>} */
const expanded = new WeakMap();

/** @param {KafkaRecord[]} records @param {() => unknown} onExpand */
export function recordTable(records, onExpand) {
  const labels = ["Offset", "Partition", "Time", "Key", "Value"];
  const head = h(
    "tr",
    {},
    labels.map((label) => h("th", { scope: "col" }, label)),
  );
  return h(
    "div.scroll",
    {},
    h(
      "table.records",
      {},
      h("thead", {}, head),
      h(
        "tbody",
        {},
        records.map((it) => rows(it, onExpand)),
      ),
    ),
  );
}

/** @param {KafkaRecord} record @param {() => unknown} onExpand */
function rows(record, onExpand) {
  const key = `${record.partition} ${record.offset}`;
  const isOpen = expanded.has(record);
  const toggle = () => {
    if (expanded.delete(record)) return;
    expanded.set(record, details(record));
    onExpand();
  };
  const onclick = (/** @type {Event} */ event) =>
    event.target instanceof HTMLButtonElement || String(getSelection()) || toggle();
  const cells = [
    button(exact(record.offset), toggle, { "aria-expanded": isOpen }),
    record.partition,
    timestamp(record.timestamp_ms),
    preview(record.key),
    preview(record.value),
  ];
  return [
    h(
      "tr.record",
      { key, onclick },
      cells.map((cell) => h("td", {}, cell)),
    ),
    isOpen && h("tr.details", { key }, h("td", { colspan: cells.length }, expanded.get(record))),
  ];
}

/** @param {Payload} payload */
function preview(payload) {
  if (!payload) return muted("null");
  if (payload.text === undefined) return muted(`binary, ${bytes(payload.size)}`);
  if (payload.text === "") return muted("empty");
  return h("code", {}, printable(payload.text.slice(0, PREVIEW_CHARS_MAX)));
}

/** @param {KafkaRecord} record */
function details({ partition, key, value, headers, timestamp_ms: ms }) {
  const header = (/** @type {KafkaRecord["headers"][number]} */ it) => [
    h("dt", {}, name(it.name)),
    h(
      "dd",
      {},
      it.value
        ? h("code", {}, printable(it.value.text ?? `base64 ${it.value.base64}`))
        : muted("null"),
    ),
  ];
  return [
    key && section("Key", key),
    section("Value", value),
    headers.length > 0 && [h("h3", {}, "Headers"), h("dl", {}, headers.map(header))],
    h("p.muted", {}, `Partition ${partition} · timestamp ${ms} (${timestamp(ms)})`),
  ];
}

/** @param {string} label @param {Payload} payload */
function section(label, payload) {
  if (!payload) return h("h3", {}, label, muted("null"));
  const { text, base64 = "", size } = payload;
  const title = h(
    "h3",
    {},
    label,
    muted(bytes(size)),
    text === undefined && badge("Base64"),
    payload.is_truncated && badge("Cut here; an export has up to 2 MiB", "warn"),
    copyButton(text ?? base64),
  );
  return [
    title,
    h("pre", { tabindex: 0, "aria-label": label }, text === undefined ? base64 : formatted(text)),
  ];
}

/** @param {string} text @returns {Child} */
function formatted(text) {
  const tokens = indentJson(text);
  if (!tokens) return printable(text);
  if (tokens.length > COLOURED_TOKENS_MAX) return printable(tokens.join(""));
  return tokens.map((token, index) => {
    if (/^[-\w]/.test(token)) return h("span.literal", {}, token);
    const kind = tokens[index + 1] === ": " ? "span.property" : "span.string";
    return token.startsWith('"') ? h(kind, {}, printable(token)) : token;
  });
}
