// The dialog that writes one record.

import { call, topicPath } from "../api.js";
import { openForm } from "../dialog.js";
import { h } from "../dom.js";
import { exact } from "../format.js";
import { field, input } from "../widgets.js";

/** @param {string} topic @param {() => void} onWritten */
export function openProduce(topic, onWritten) {
  let isTombstone = false;
  openForm({
    title: `Produce to ${topic}`,
    verb: "Produce",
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
        "One name=value on each line.",
      ),
      h("label.check", {}, input("tombstone", { type: "checkbox" }), "No value (a tombstone)"),
    ],
    async action(fields) {
      const lines = fields("headers")
        .split("\n")
        .filter(Boolean)
        .map((line) => line.split("="));
      const record = {
        key: fields("key") || null,
        value: isTombstone ? null : fields("value"),
        headers: lines.map(([name, ...value]) => ({ name, value: value.join("=") })),
        partition: fields("partition") ? Number(fields("partition")) : undefined,
      };
      /** @type {{records: {partition: number, offset: Decimal}[]}} */
      const { records } = await call("POST", `${topicPath(topic)}/records`, {
        body: { records: [record] },
      });
      onWritten();
      return `Written to partition ${records[0].partition} at offset ${exact(records[0].offset)}`;
    },
  });
}
