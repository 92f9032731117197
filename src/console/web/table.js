// Tables, with their sorting, filter and pages kept in the address.

import { h } from "./dom.js";
import { exact } from "./format.js";
import { parameter, setQuery } from "./route.js";
import { button, input, valueOf } from "./widgets.js";

const PAGE_ROWS = 50;

/**
 * The state of a table. `prefix` separates the parameters of several tables on a page.
 * @typedef {ReturnType<typeof listing>} Listing
 */

/** Reads a table's state from the address. @param {string} sort The default. */
export function listing(sort, order = "asc", prefix = "") {
  const typed = parameter(`${prefix}filter`);
  const query = {
    filter: typed.trim(),
    sort: parameter(`${prefix}sort`) || sort,
    order: parameter(`${prefix}order`) || order,
    offset: Math.max(0, Number.parseInt(parameter(`${prefix}offset`)) || 0),
    limit: PAGE_ROWS,
  };
  const change = (/** @type {Query} */ changes) => {
    const entries = Object.entries({ offset: null, ...changes });
    setQuery(Object.fromEntries(entries.map(([name, value]) => [prefix + name, value])));
  };
  return { query, typed, change };
}

/** @param {string} label @param {Listing} state */
export function filterBox(label, { typed, change }) {
  return input("filter", {
    type: "search",
    placeholder: label,
    "aria-label": label,
    "aria-keyshortcuts": "/",
    value: typed,
    oninput: (/** @type {Event} */ event) => change({ filter: valueOf(event) }),
  });
}

/**
 * @template Row
 * @param {Column<Row>[]} columns
 * @param {Row[]} rows
 * @param {(row: Row) => string | number} key Identifies a row from one response to the next.
 * @param {Listing} [state] Makes the columns sortable.
 */
export function table(columns, rows, key, state) {
  const body = rows.map((row) =>
    h(
      "tr",
      { key: key(row) },
      columns.map((it) => h("td", { class: it.kind }, it.cell(row))),
    ),
  );
  const head = h(
    "thead",
    {},
    h(
      "tr",
      {},
      columns.map((it) => heading(it, state)),
    ),
  );
  // The keyboard can only scroll what has the focus or contains it.
  return h(
    "div.scroll",
    { tabindex: state ? null : 0 },
    h("table", {}, head, h("tbody", {}, body)),
  );
}

/** @template Row @param {Column<Row>} column @param {Listing} [state] */
function heading({ label, sort, kind, hint }, state) {
  const props = { scope: "col", class: kind, title: hint };
  if (!state || !sort) return h("th", props, label);
  const isSorted = state.query.sort === sort;
  const isDescending = state.query.order === "desc";
  const descends = isSorted ? !isDescending : kind?.includes("number");
  const resort = () => state.change({ sort, order: descends ? "desc" : "asc" });
  const direction = isSorted ? (isDescending ? "descending" : "ascending") : null;
  return h("th", { ...props, "aria-sort": direction }, button(label, resort));
}

/**
 * Draws one page of a list that the server has sorted.
 * @template Row
 * @param {Column<Row>[]} columns
 * @param {List<Row>} list
 * @param {(row: Row) => string | number} key
 * @param {Listing} state
 */
export function pagedTable(columns, { total, rows }, key, state) {
  const { offset } = state.query;
  const turn = (/** @type {string} */ label, /** @type {number} */ to, isPossible = true) =>
    button(label, () => state.change({ offset: to || null }), { "aria-disabled": !isPossible });
  const shown = rows.length > 0 ? `${exact(offset + 1)}–${exact(offset + rows.length)}` : "None";
  const pager = h(
    "footer",
    {},
    h("span.muted", {}, `${shown} of ${exact(total)}`),
    turn("Previous", Math.max(0, Math.min(offset, total) - PAGE_ROWS), offset > 0),
    turn("Next", offset + PAGE_ROWS, offset + PAGE_ROWS < total),
  );
  return [table(columns, rows, key, state), (offset > 0 || total > PAGE_ROWS) && pager];
}

/**
 * Like `pagedTable`, for rows that have all arrived.
 * @template Row
 * @param {Column<Row>[]} columns
 * @param {Row[]} all
 * @param {(row: Row) => string | number} key
 * @param {Listing} state
 */
export function localTable(columns, all, key, state) {
  const { sort, order, offset } = state.query;
  const field = /** @type {keyof Row} */ (sort);
  const sign = order === "desc" ? -1 : 1;
  const sorted = all.map((row) => ({ row, value: sortValue(row[field]) }));
  sorted.sort(({ value: a }, { value: b }) => sign * compare(a, b));
  const rows = sorted.slice(offset, offset + PAGE_ROWS).map((it) => it.row);
  return pagedTable(columns, { total: all.length, rows }, key, state);
}

/** @param {unknown} value */
function sortValue(value) {
  if (typeof value !== "string") return typeof value === "number" ? value : -Infinity;
  return /^-?\d+$/.test(value) ? BigInt(value) : value;
}

/**
 * Orders numbers before texts.
 * @param {string | number | bigint} a @param {string | number | bigint} b
 */
function compare(a, b) {
  const byType = Number(typeof a === "string") - Number(typeof b === "string");
  return byType || (a < b ? -1 : a > b ? 1 : 0);
}

/**
 * Returns a sortable column of one numeric field.
 * @template Row
 * @template {keyof Row & string} Field
 * @param {string} label @param {Field} sort @param {(value: Row[Field]) => Child} format
 * @returns {Column<Row>}
 */
export function numberColumn(label, sort, format, kind = "") {
  return { label, sort, kind: `number ${kind}`, cell: (row) => format(row[sort]) };
}
