// The search form of the messages page, the query that it stands for, and why it found nothing.

import { ApiError } from "../api.js";
import { fieldsOf } from "../dialog.js";
import { h } from "../dom.js";
import { printable, sentence, timestamp } from "../format.js";
import { parameter } from "../route.js";
import { empty, field, input, select, valueOf } from "../widgets.js";
import { chosenFormats, formatFields, formatQuery } from "./formats.js";
import { PAGE_RECORDS } from "./reader.js";

const STARTS = [
  ["", "Newest"],
  ["earliest", "Oldest"],
  ["offset", "Offset"],
  ["time", "Time"],
];
/** The API's parameter for each kind of search, its label, and an example. */
const SEARCHES = [
  ["contains", "Text", "Text in the key or value"],
  ["key", "Key", "The whole key"],
  ["regex", "Regular expression", "order-\\d+"],
  ["header", "Header", "name, or name = value"],
  ["field", "JSON field", "host.name = web-07 and value > 0.8"],
];
/** An ISO 8601 date with an optional time, and without a zone. */
const LOCAL_TIME = /^(?!\d+$)(\d{4})-?(\d\d)-?(\d\d)(?:[Tt ](\d\d)(?::?(\d\d)[\d:.,]*)?)?$/;
/** A month, a day or an hour that lacks the leading zero of ISO 8601. */
const SINGLE_DIGIT = /(?<=[-Tt ])\d(?!\d)/g;

const searchKind = () => SEARCHES.find(([kind]) => kind === parameter("by"))?.[0] ?? "contains";

export const columns = () =>
  parameter("columns")
    .split(/[,;]/)
    .map((it) => it.trim())
    .filter(Boolean);

/** Returns the API's query for the address. @returns {Query} */
export function readQuery() {
  const tail = parameter("tail") === "true";
  const from = tail ? `last:${PAGE_RECORDS}` : parameter("from");
  return {
    partition: parameter("partition"),
    from,
    order: from ? null : "desc",
    [searchKind()]: parameter("search"),
    ignore_case: parameter("ignore_case") && true,
    columns: columns().join(),
    ...formatQuery(),
    isolation: parameter("uncommitted") && "read_uncommitted",
    tail: tail || null,
  };
}

/** Adds the zone in which the page shows times, since the API assumes UTC. @param {string} typed */
function withZone(typed) {
  const isDate = /^\d{4}-/.test(typed);
  const time = isDate ? typed.replace(/\s+/g, " ").replace(SINGLE_DIGIT, "0$&") : typed;
  const [, year, month, day, hour, minute = "00"] = LOCAL_TIME.exec(time) ?? [];
  const west = new Date(`${year}-${month}-${day}T${hour ?? "00"}:${minute}`).getTimezoneOffset();
  if (!year || Number.isNaN(west)) return time;
  const offset = new Date(Math.abs(west) * 60_000).toISOString().slice(11, 16);
  return `${time}${hour ? "" : " 00:00"} ${west > 0 ? "-" : "+"}${offset}`;
}

/** Corrects the API's advice on times for this form. @param {ApiError} error */
export const withLocalTime = ({ status, message }) =>
  new ApiError(status, message.replace("(UTC, if no zone", "(local time, if no zone"));

/**
 * Returns the form. `submitTyped` applies what was typed since the last search, with `more`, and
 * returns whether there was any.
 * @param {(changes: Query) => void} restart
 */
export function searchForm(restart) {
  let [start, kind] = [parameter("from").split(":")[0], searchKind()];
  const formats = formatFields();
  /** The form, once it is edited. @type {HTMLFormElement | null} */
  let edited = null;
  const submit = (/** @type {EventTarget | null} */ form, /** @type {Query} */ more = {}) => {
    const fields = fieldsOf(form);
    edited = null;
    const typed = fields("at").trim();
    const at = start === "time" ? withZone(typed) : typed.replaceAll(",", "");
    restart({
      from: at ? `${start}:${at}` : start,
      partition: fields("partition"),
      by: kind === "contains" ? null : kind,
      search: kind === "contains" ? fields("search").trim() : fields("search"),
      ignore_case: fields("ignore_case") && true,
      columns: fields("columns"),
      ...chosenFormats(fields),
      uncommitted: fields("uncommitted") && true,
      tail: null,
      ...more,
    });
  };
  const onsubmit = (/** @type {Event} */ event) => {
    event.preventDefault();
    submit(event.currentTarget);
  };
  const oninput = (/** @type {Event} */ event) =>
    (edited = /** @type {HTMLFormElement} */ (event.currentTarget));
  const submitTyped = (/** @type {Query} */ more) => {
    const form = edited;
    if (form) submit(form, more);
    return form !== null;
  };
  const chooseStart = (/** @type {Event} */ event) => (start = valueOf(event));
  const chooseKind = (/** @type {Event} */ event) => (kind = valueOf(event));
  const draw = () => {
    const placeholder = SEARCHES.find(([it]) => it === kind)?.[2];
    const search = { type: "search", "aria-keyshortcuts": "/", placeholder };
    return h(
      "form.search",
      { onsubmit, oninput, role: "search" },
      field("Start at", select("from", STARTS, { value: start, onchange: chooseStart })),
      startField(start),
      textField("Partition", "partition", { type: "number", min: 0, placeholder: "All" }),
      field("Search by", select("by", SEARCHES, { value: kind, onchange: chooseKind })),
      textField("Search for", "search", search),
      h(
        "div.options",
        {},
        formats(),
        textField("JSON fields as columns", "columns", { placeholder: "customer.id, total" }),
        checkbox("Ignore case", "ignore_case", "The case of a field's path still counts"),
        checkbox("Uncommitted", "uncommitted", "Also show open and aborted transactions"),
        h("button", {}, "Show"),
      ),
    );
  };
  return { draw, submitTyped, isValid: () => edited?.reportValidity() ?? true };
}

/** @param {string} label @param {string} name @param {Props} props */
const textField = (label, name, props) =>
  field(label, input(name, { ...props, value: parameter(name) }));

/** @param {string} label @param {string} name @param {string} title */
function checkbox(label, name, title) {
  const box = input(name, { type: "checkbox", checked: parameter(name) !== "" });
  return h("label.check", { title }, box, label);
}

/** Returns the field for the offset or time to start at. @param {string} start */
function startField(start) {
  const [given, ...rest] = parameter("from").split(":");
  const value = given === start ? rest.join(":") : "";
  if (start === "offset") {
    const pattern = String.raw`\s*\d+(,\d{3})*\s*`;
    return field("Offset", input("at", { required: true, pattern, value }));
  }
  const time = {
    size: 26,
    value: /^\d{13}$/.test(value) ? timestamp(value) : value,
    placeholder: `-5m, or ${timestamp(String(Date.now())).slice(0, 16)}`,
  };
  return start === "time" && field("Local time", input("at", { required: true, ...time }));
}

/** @param {Condition} condition */
const nameOf = (condition) => condition.path.join(".") || "$";

/** Explains a search without matches. @param {import("./reader.js").Reader} reader */
export function noMatch({ conditions, last, isTail, undecodedRecords, uncommittedOffsets }) {
  const where = parameter("partition") && ` in partition ${parameter("partition")}`;
  const since = parameter("from").includes(":") ? " from this start on" : "";
  const isAll = last?.is_complete && !isTail && uncommittedOffsets === 0n;
  const scope = where + (isAll ? since : " so far");
  const subject = undecodedRecords > 0 ? "No decoded record" : "No record";
  const absent = conditions.find((it) => it.sample === null);
  if (absent) {
    const noun = absent.parameter === "field" ? "path" : "header";
    const advice =
      undecodedRecords > 0
        ? "Choose the format of the other records, or check the spelling and case."
        : `Check its spelling and case. To compare, write ${noun} = value, or !=, > or <.`;
    return empty(`${subject} has the ${noun} “${printable(nameOf(absent))}”${scope}`, advice);
  }
  const refusal = conditions.find((it) => it.compared_values === 0 && it.refusal)?.refusal;
  if (refusal) return empty("The comparison cannot be made", printable(sentence(refusal)));
  const meaning = conditions.map((it) => `${nameOf(it)} ${it.meaning}`).join(", and ");
  const samples = conditions.map((it) => it.sample).join(", and one has ");
  const isLiteral = searchKind() === "contains" && /["'“=<>*:]/.test(parameter("search"));
  return empty(`${subject} matches${scope}`, [
    meaning && printable(`Read as: ${meaning}. One record has ${samples}. `),
    isLiteral && "Quotes and signs were taken as text. To compare a value, search by JSON field. ",
    searchKind() === "key" && "For a part of a key, search by Text. ",
    !parameter("ignore_case") && "The search is case-sensitive.",
  ]);
}
