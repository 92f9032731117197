// The choice of the formats of keys and values, and the schema files that go with it.

import { ApiError } from "../api.js";
import { h } from "../dom.js";
import { sentence } from "../format.js";
import { parameter, route } from "../route.js";
import { field, input, select, valueOf } from "../widgets.js";

const PARTS = ["key", "value"];
const FORMATS = [
  ["", "Automatic"],
  ["text", "Text"],
  ["otlp_metrics", "OTLP metrics"],
  ["otlp_logs", "OTLP logs"],
  ["otlp_traces", "OTLP traces"],
  ["file", ".proto or .avsc file"],
  ["subject", "Registry subject"],
  ["protobuf_raw", "Protobuf by numbers"],
  ["int16", "Short"],
  ["int32", "Integer"],
  ["int64", "Long"],
  ["float", "Float"],
  ["double", "Double"],
  ["uuid", "UUID"],
];
const FILE_BYTES_MAX = 2 ** 20;

/** The chosen files by topic and part, until the page is reloaded. @type {Map<string, File[]>} */
const files = new Map();

/** @param {string} part */
const filesOf = (part) => files.get(`${route.name} ${part}`) ?? [];

/** Returns the API's parameters for the formats in the address. @returns {Query} */
export function formatQuery() {
  return Object.fromEntries(
    PARTS.flatMap((part) => [
      [`${part}_format`, parameter(`${part}_format`).replace(/^file$/, "")],
      [`${part}_message`, parameter(`${part}_message`)],
    ]),
  );
}

/** Returns the body with the schema files that the address needs, if it needs any. */
export async function schemaFiles() {
  const needed = PARTS.filter((part) => parameter(`${part}_format`) === "file");
  const entries = needed.map(async (part) => {
    const chosen = filesOf(part);
    const large = chosen.find((it) => it.size > FILE_BYTES_MAX);
    if (chosen.length === 0) throw new ApiError(400, `Choose the schema file of the ${part}s.`);
    if (large) throw new ApiError(400, `${large.name} is larger than 1 MiB.`);
    const texts = Promise.all(chosen.map((it) => it.text()));
    const changed = new ApiError(400, `The schema file of the ${part}s has changed: choose again.`);
    return [`${part}_schema`, await texts.catch(() => Promise.reject(changed))];
  });
  return needed.length > 0 ? Object.fromEntries(await Promise.all(entries)) : undefined;
}

/** Returns the address's parameters for a form. @param {import("../dialog.js").Fields} fields */
export function chosenFormats(fields) {
  return Object.fromEntries(
    PARTS.flatMap((part) => {
      const format = fields(`${part}_format`);
      const subject = format === "subject" ? `:${fields(`${part}_subject`).trim()}` : "";
      return [
        [`${part}_format`, format + subject],
        [`${part}_message`, fields(`${part}_message`).trim()],
      ];
    }),
  );
}

/** Returns a function that draws the fields for both formats. */
export function formatFields() {
  const parts = PARTS.map(fieldsFor);
  return () => parts.map((draw) => draw());
}

/** @param {string} part */
function fieldsFor(part) {
  const label = sentence(part);
  const [given, ...subject] = parameter(`${part}_format`).split(":");
  let format = given;
  const chooseFormat = (/** @type {Event} */ event) => (format = valueOf(event));
  const chooseFiles = (/** @type {Event} */ event) => {
    const chosen = /** @type {HTMLInputElement} */ (event.target).files ?? [];
    files.set(`${route.name} ${part}`, Array.from(chosen));
  };
  const fileProps = { type: "file", multiple: true, accept: ".proto,.avsc,.json" };
  const subjectProps = { required: true, value: subject.join(":") || `${route.name}-${part}` };
  const messageProps = { value: parameter(`${part}_message`), placeholder: "If there are several" };
  return () => [
    field(
      `${label} format`,
      select(`${part}_format`, FORMATS, { value: format, onchange: chooseFormat }),
    ),
    format === "file" &&
      field(`${label} schema and imports`, h("input", { ...fileProps, onchange: chooseFiles })),
    format === "subject" && field(`${label} subject`, input(`${part}_subject`, subjectProps)),
    ["file", "subject"].includes(format) &&
      field(`${label} message`, input(`${part}_message`, messageProps)),
  ];
}
