// The dialog that resets a group's offsets. It applies only what it has previewed.

import { call, session, toApiError } from "../api.js";
import { openForm } from "../dialog.js";
import { h } from "../dom.js";
import { UNKNOWN, exact, plural } from "../format.js";
import { load } from "../poll.js";
import { numberColumn, table } from "../table.js";
import { field, input, name, notice, select } from "../widgets.js";

const PREVIEW_ROWS_MAX = 200;
const PREVIEW_OUTDATED = 409;
const PROTOCOL_ERROR = /(?<=: )([A-Z_]+) \(-?\d+\)/;

const PARTITIONS = { pattern: " *\\d{1,9}( *, *\\d{1,9})* *", placeholder: "All, or like 0, 2" };

const TARGETS = [
  ["earliest", "Earliest offset"],
  ["latest", "Latest offset"],
  ["timestamp_ms", "Time"],
  ["offset", "Offset"],
  ["shift", "Shift by"],
];

/** @type {Column<ResetRow>[]} */
const COLUMNS = [
  { label: "Topic", cell: (it) => name(it.topic) },
  { label: "Partition", cell: (it) => it.partition },
  numberColumn("Current", "current", exact),
  numberColumn("New", "new", exact),
  { label: "Effect", kind: "number", cell: effect },
];

/** @param {ResetRow} row */
function effect(row) {
  if (row.current === null) return UNKNOWN;
  const change = BigInt(row.new) - BigInt(row.current);
  if (change === 0n) return "none";
  return change > 0n ? `skips ${exact(change)}` : `repeats ${exact(-change)}`;
}

/** @param {string} target */
function amountField(target) {
  const props = { key: target, required: true };
  if (target === "timestamp_ms") {
    const range = { min: "1970-01-02T00:00", max: "9999-12-31T00:00" };
    const time = { ...props, ...range, type: "datetime-local", step: 1 };
    return field("Local time", input("amount", time));
  }
  const offset = { ...props, pattern: "\\d{1,18}", title: "A number of up to 18 digits" };
  if (target === "offset") return field("Offset", input("amount", offset));
  const shift = { ...offset, pattern: `-?${offset.pattern}`, placeholder: "-100" };
  return target === "shift" && field("Records", input("amount", shift));
}

/** Sends a reset, and words the protocol's names of errors. @param {object} body */
async function sendReset(body) {
  try {
    return /** @type {{rows: ResetRow[]}} */ (await call("POST", "group/reset", { body }));
  } catch (failure) {
    const error = toApiError(failure);
    const plain = (/** @type {string} */ code) => code.toLowerCase().replaceAll("_", " ");
    error.message = error.message.replace(PROTOCOL_ERROR, (_, code) => plain(code));
    throw error;
  }
}

/** @param {Group} group */
export function openReset(group) {
  const topics = [...new Set(group.offsets.map((it) => it.topic))];
  const choices = topics.map((it) => [it, it]);
  let [topic, target] = ["", "earliest"];
  let edits = 0;
  /** @type {ResetRow[] | undefined} */
  let preview;
  const hasMembers = () => (load("group", { name: group.name }).data ?? group).members.length > 0;
  async function apply() {
    const body = { name: group.name, rows: preview, execute: true };
    await sendReset(body).catch((error) => {
      if (toApiError(error).status === PREVIEW_OUTDATED) preview = undefined;
      throw error;
    });
    return `Reset the offsets of ${plural(body.rows?.length ?? 0, "partition")}`;
  }
  openForm({
    title: "Reset offsets",
    verb: "Preview",
    changesNothing: true,
    next: () =>
      Boolean(preview?.length) &&
      !hasMembers() &&
      !session.read_only && {
        verb: `Reset ${plural(preview?.length ?? 0, "partition")}`,
        action: apply,
      },
    onChange(fields) {
      [topic, target, preview] = [fields("topic"), fields("to"), undefined];
      edits++;
    },
    body: () => [
      hasMembers() && notice("warn", "Stop the group's consumers first: it has members."),
      session.read_only && notice("info", "This console is read-only, so it only shows a preview."),
      h(
        "div.fields",
        {},
        field("Topic", select("topic", [["", "All topics"], ...choices])),
        topic && field("Partitions", input("partitions", PARTITIONS)),
        field("Move to", select("to", TARGETS)),
        amountField(target),
      ),
      h("div.preview", { role: "status" }, previewTable(preview)),
    ],
    async action(fields) {
      const editsBefore = edits;
      preview = undefined;
      const text = fields("amount");
      const amount = target === "timestamp_ms" ? String(new Date(text).getTime()) : text;
      const to = text ? { [target]: amount } : target;
      const scope = [topic, fields("partitions")].filter(Boolean).join(":");
      const body = { name: group.name, topic: scope || undefined, to };
      const { rows } = await sendReset(body);
      if (edits === editsBefore) preview = rows;
      return undefined;
    },
  });
}

/** @param {ResetRow[]} [rows] */
function previewTable(rows) {
  if (!rows) return h("p.muted", {}, "Nothing changes until you have seen the preview.");
  const more = rows.length - PREVIEW_ROWS_MAX;
  return [
    table(COLUMNS, rows.slice(0, PREVIEW_ROWS_MAX), (it) => `${it.topic} ${it.partition}`),
    more > 0 && h("p.muted", {}, `and ${exact(more)} more`),
  ];
}
