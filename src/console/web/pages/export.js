// The dialog that saves records as a file.

import { ApiError } from "../api.js";
import { openForm } from "../dialog.js";
import { h } from "../dom.js";
import { plural } from "../format.js";
import { parameter } from "../route.js";
import { field, input, notice, select } from "../widgets.js";

const DOWNLOAD_MS_MAX = 60_000;
const FORMATS = [
  ["ndjson", "JSON lines"],
  ["csv", "CSV"],
];
const LIMIT = { type: "number", min: 1, max: 10000, value: "1000", required: true };

/** @typedef {import("./reader.js").Reader} Reader */

/** @param {string} topic @param {Reader} reader */
export function openExport(topic, reader) {
  let [readsAgain, warning] = [false, ""];
  const scopes = () => [
    ["", `The ${plural(reader.records.length, "record")} shown`],
    ["more", "Up to a limit"],
  ];
  openForm({
    title: "Export records",
    verb: "Download",
    changesNothing: true,
    onChange: (fields) => (readsAgain = fields("scope") !== ""),
    body: () => [
      h("p.muted", {}, "The export has the start, partition, search, formats and columns shown."),
      h(
        "div.fields",
        {},
        field("Format", select("format", FORMATS)),
        field("Records", select("scope", scopes())),
        readsAgain && field("At most", input("limit", LIMIT)),
      ),
      warning && h("div", { role: "alert" }, notice("warn", warning)),
    ],
    async action(fields, closed) {
      warning = "";
      const scope = readsAgain ? upTo(reader, fields("limit")) : await shown(reader);
      const query = { ...reader.query, ...scope, tail: null, format: fields("format") };
      // A plain link could not send the session's token.
      const response = await reader.request(query, closed);
      const anchor = document.createElement("a");
      anchor.href = URL.createObjectURL(await response.blob());
      const offered = /filename="([^"]+)"/.exec(response.headers.get("Content-Disposition") ?? "");
      anchor.download = offered?.[1] ?? `${topic}.${query.format}`;
      anchor.click();
      setTimeout(() => URL.revokeObjectURL(anchor.href), DOWNLOAD_MS_MAX);
      const lacks = response.headers.get("Thalweg-Lacks");
      if (lacks) warning = `The file was saved, but it lacks ${lacks}.`;
      return lacks ? undefined : `Saved ${anchor.download}`;
    },
  });
}

/** Names each record, since the page's start may have moved by now. @param {Reader} reader */
async function shown(reader) {
  await reader.paging?.catch(() => {});
  if (reader.records.length === 0) throw new ApiError(400, "The page shows no records.");
  return { offsets: reader.records.map((it) => `${it.partition}:${it.offset}`).join() };
}

/** @param {Reader} reader @param {string} limit */
function upTo(reader, limit) {
  if (!reader.isReversed && !reader.isBackward) return { limit };
  // `last` counts records and not matches, but keeps the order in which they were written.
  return parameter("search")
    ? { limit, from: null, order: "desc" }
    : { limit, from: `last:${limit}`, order: null };
}
