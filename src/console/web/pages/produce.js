// The dialogs that write one record: a new one, or a copy.

import { ApiError, call, queryString, toApiError, topicPath } from "../api.js";
import { openForm } from "../dialog.js";
import { h } from "../dom.js";
import { exact, sentence } from "../format.js";
import { field, input, notice } from "../widgets.js";

/** The most that the API returns of a value. */
const VALUE_BYTES_MAX = 2 ** 21;

const TOPIC_HAS_SCHEMA = 409;

/** Returns whether a value that is shown was written with a schema. @param {KafkaRecord} record */
const hasSchema = ({ value }) =>
  /^(avro|protobuf|json_schema|otlp)/.test(value?.decoded_as ?? "") ||
  Boolean(value?.schema_id && !value.is_guess);

/** @param {string} topic @param {KafkaRecord[]} shown @param {() => void} onWritten */
export function openProduce(topic, shown, onWritten) {
  let [isTombstone, warning] = [false, ""];
  const caution =
    shown.some(hasSchema) &&
    "Records of this topic have a schema, so its consumers may fail on a value of plain text.";
  openForm({
    title: `Produce to ${topic}`,
    verb: "Produce",
    next: () =>
      warning !== "" && {
        verb: "Produce anyway",
        action: (fields) => write(topic, recordOf(fields), onWritten),
      },
    onChange: (fields) => (isTombstone = fields("tombstone") !== ""),
    body: () => [
      h(
        "div.fields",
        {},
        field("Key", input("key", { placeholder: "None" })),
        field(
          "Partition",
          input("partition", { type: "number", min: 0, placeholder: "By the key" }),
        ),
      ),
      field(
        "Value",
        h("textarea", { name: "value", rows: 7, spellcheck: "false", disabled: isTombstone }),
        "Sent as typed. Ctrl+Enter produces.",
      ),
      field(
        "Headers",
        h("textarea", { name: "headers", rows: 2, spellcheck: "false" }),
        "One name=value on each line. Spaces around both are removed.",
      ),
      h("label.check", {}, input("tombstone", { type: "checkbox" }), "No value (a tombstone)"),
      (warning || caution) && h("div", { role: "alert" }, notice("warn", warning || caution)),
    ],
    action: (fields) =>
      write(topic, recordOf(fields), onWritten, true).catch((error) => {
        const { status, message } = toApiError(error);
        if (status !== TOPIC_HAS_SCHEMA) throw error;
        warning = `${sentence(message.slice(0, message.lastIndexOf(";")))}.`;
        return undefined;
      }),
  });
}

/** @param {import("../dialog.js").Fields} fields */
const recordOf = (fields) => ({
  key: fields("key") || null,
  value: fields("tombstone") ? null : fields("value"),
  headers: parseHeaders(fields("headers")),
  partition: fields("partition") ? Number(fields("partition")) : undefined,
});

/** @param {string} topic @param {KafkaRecord} shown @param {() => void} onWritten */
export function openProduceAgain(topic, shown, onWritten) {
  const { partition, offset } = shown;
  const text =
    `This appends a copy of offset ${exact(offset)} to partition ${partition} of ${topic}, with ` +
    "the same key, value and headers, and a new timestamp. Every group will consume it.";
  openForm({
    title: "Produce again",
    verb: "Produce",
    body: () => h("p", {}, text),
    async action() {
      const whole = shown.value?.is_truncated ? await readWhole(topic, shown) : shown;
      // The API replaces the bytes of a header's name that are not UTF-8.
      if (whole.omitted_headers || whole.headers.some((it) => it.name.includes("\ufffd")))
        throw new ApiError(400, "The console cannot copy the headers of this record exactly.");
      const headers = whole.headers.map(({ name, value }) => ({ name, value: copyOf(value) }));
      const record = { partition, key: copyOf(whole.key), value: copyOf(whole.value), headers };
      return write(topic, record, onWritten);
    },
  });
}

/** @param {string} text */
function parseHeaders(text) {
  return text.split("\n").flatMap((line, index) => {
    if (!line.trim()) return [];
    const [name, ...value] = line.split("=");
    // In `token: YQ==`, the sign is a part of the value.
    if (value.length === 0 || !name.trim() || /:\s/.test(name))
      throw new ApiError(400, `Line ${index + 1} of the headers is not name=value: ${line}`);
    return [{ name: name.trim(), value: value.join("=").trim() }];
  });
}

/** @param {Payload} payload */
function copyOf(payload) {
  if (payload?.is_truncated)
    throw new ApiError(400, "A copy is limited to 2 MiB of value, and 64 KiB of key or headers.");
  return payload && { text: payload.text, base64: payload.base64 };
}

/** @param {string} topic @param {KafkaRecord} record */
async function readWhole(topic, { partition, offset }) {
  const start = { partition, from: `offset:${offset}`, isolation: "read_uncommitted" };
  const query = queryString({ ...start, limit: 1, value_bytes: VALUE_BYTES_MAX });
  /** @type {RecordPage} */
  const { records } = await call("GET", `${topicPath(topic)}/records${query}`);
  if (records[0]?.offset !== offset) throw new ApiError(404, "The record can no longer be read.");
  return records[0];
}

/** @param {string} topic @param {object} record @param {() => void} onWritten */
async function write(topic, record, onWritten, checksSchema = false) {
  const body = { records: [record], check_schema: checksSchema };
  /** @type {{records: {partition: number, offset: Decimal}[]}} */
  const { records } = await call("POST", `${topicPath(topic)}/records`, { body }).catch((error) => {
    if (toApiError(error).isUncertain) onWritten();
    throw error;
  });
  onWritten();
  return `Written to partition ${records[0].partition} at offset ${exact(records[0].offset)}`;
}
