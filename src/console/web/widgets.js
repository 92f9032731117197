// The parts that pages share.

import { session } from "./api.js";
import { lineChart } from "./charts.js";
import { find, h } from "./dom.js";
import { clock, exact, plural, printable, words } from "./format.js";
import { MEANINGS } from "./meanings.js";
import { load } from "./poll.js";
import { href, parameter, setQuery } from "./route.js";

/** A longer name is broken anywhere, so that it leaves room for a table's figures. */
const SHORT_NAME_MAX = 24;
const TOAST_MS = 5000;
let toastTimer = 0;

/** Confirms an action for a few seconds. @param {string} text */
export function toast(text) {
  find("#toast").textContent = text;
  clearTimeout(toastTimer);
  toastTimer = setTimeout(() => (find("#toast").textContent = ""), TOAST_MS);
}

/** @param {Child} title @param {Child} summary @param {Child[]} actions */
export function pageHeader(title, summary, ...actions) {
  return h(
    "header.page-header",
    {},
    h("div", {}, h("h1", { title: MEANINGS.get(String(title)) }, title), h("p.muted", {}, summary)),
    h("div.actions", {}, actions),
  );
}

/** Returns a title below its list. @param {string} section @param {string} name */
export function breadcrumb(section, name) {
  const parent = h("a", { href: href(section) }, words(section));
  return [parent, h("span.slash", {}, " / "), h("bdi", {}, printable(name))];
}

/** @param {string} title @param {Child} body @param {Child[]} actions */
export function card(title, body, ...actions) {
  const heading = h("h2", { title: MEANINGS.get(title) }, title);
  const header = h("header", {}, heading, h("div.actions", {}, actions));
  return h("section.card", { key: title, "aria-label": title }, header, body);
}

/** @param {string} label @param {Child} value @param {Child} [detail] */
export function stat(label, value, detail) {
  const parts = [h("dt", {}, label), h("dd.value", {}, value), h("dd.muted", {}, detail)];
  return h("div.stat", { title: MEANINGS.get(label) }, parts);
}

/** @param {string} text @param {string} [tone] `good`, `warn` or `bad` */
export const badge = (text, tone) => h("span.badge", { class: tone }, text);

/** @param {Child[]} children */
export const muted = (...children) => h("span.muted", {}, children);

/** Shows a name that a client chose. @param {string | null} text */
export function name(text) {
  if (!text) return muted("–");
  const shown = printable(text);
  return h("bdi.name", shown.length > SHORT_NAME_MAX ? { class: "long", title: shown } : {}, shown);
}

/** @param {string} section @param {string} text */
export const link = (section, text) => h("a", { href: href(section, text) }, name(text));

/** Links to the first few topics. @param {string[]} topics */
export function topicLinks(topics, shown = 3) {
  const links = (/** @type {string[]} */ names) =>
    names.map((it, index) => [index > 0 && ", ", link("topics", it)]);
  return [links(topics.slice(0, shown)), more(topics.slice(shown), links)];
}

/**
 * Counts the rest of a list, and shows it on a click.
 * @template Item @param {Item[]} rest @param {(items: Item[]) => Child} view
 */
export const more = (rest, view) =>
  rest.length > 0 &&
  h("details", {}, h("summary.muted", {}, `and ${exact(rest.length)} more`), view(rest));

/** @param {GroupRow} group */
export function groupStatus({ status }) {
  if (status === "unknown") return badge("Unknown");
  const tone = { ok: "good", stalled: "bad", stopped: "bad" }[status] ?? "warn";
  return badge(status === "ok" ? "OK" : words(status), tone);
}

/**
 * Returns a button. A disabled one stays focusable, so that the keyboard keeps its place.
 * @param {Child} label @param {() => unknown} action @param {Props} props
 */
export function button(label, action, props = {}) {
  const onclick = () => props["aria-disabled"] || action();
  return h("button", { type: "button", onclick, ...props }, label);
}

/** Like `button`, for a change, which a read-only console refuses. @type {typeof button} */
export function changeButton(label, action, props = {}) {
  const refusal = { "aria-disabled": true, title: "This console is read-only" };
  return button(label, action, { ...props, ...(session.read_only ? refusal : {}) });
}

/** @param {string} text @param {string} confirmation */
export function copyButton(text, confirmation = "Copied") {
  // Browsers offer the clipboard only to HTTPS and localhost.
  if (!navigator.clipboard) return null;
  const copy = () =>
    navigator.clipboard.writeText(text).then(
      () => toast(confirmation),
      () => toast("The browser does not allow copying"),
    );
  return button("Copy", copy, { class: "small" });
}

/** @param {string} line */
export const command = (line) => h("div.command", {}, h("code", {}, line), copyButton(line));

/** @param {string} title @param {Child} [text] @param {string} [line] A command that helps. */
export function empty(title, text, line) {
  return h("div.empty", {}, h("h3", {}, title), h("p.muted", {}, text), line && command(line));
}

/** @param {string} tone @param {Child[]} children */
export function notice(tone, ...children) {
  return h("div.notice", { class: tone, role: tone === "bad" ? "alert" : null }, children);
}

/** @param {{is_partial?: boolean} | undefined} list @param {string} effect */
export const partialNotice = (list, effect) =>
  list?.is_partial && notice("warn", `A node sends no figures, so ${effect}.`);

/** Stands for a list that a starting node has not filled yet. */
export const starting = () => empty("The node is starting", "This list appears in a moment.");

/** Counts a list that is filled. @param {List<unknown> | undefined} list @param {string} noun */
export const count = (list, noun) => list && !list.is_starting && plural(list.total, noun);

/** Explains that a page needs Describe on the cluster. */
export function clusterForbidden() {
  const user = `'${(session.user ?? "ANONYMOUS").replaceAll("'", "'\\''")}'`;
  return empty(
    "No permission",
    "This needs the permission Describe on the cluster. An administrator can grant it:",
    `thalweg acl grant --user ${user} --operation Describe --cluster`,
  );
}

/** @param {import("./api.js").ApiError} error */
export function failure(error) {
  const titles = {
    0: "Node unreachable",
    400: "Invalid request",
    403: "No permission",
    404: "Not found",
  };
  return empty(Reflect.get(titles, error.status) ?? "Not available", error.message);
}

/**
 * Draws a response, or why there is none.
 * @template Data
 * @param {Resource<Data>} resource @param {(data: Data) => Child} view
 * @returns {Child}
 */
export function loaded({ data, error }, view) {
  if (data === undefined) return error ? failure(error) : h("p.loading", {}, "Loading…");
  const isOld = error && error.status !== 0;
  return [isOld && notice("warn", `These figures are not current: ${error.message}`), view(data)];
}

/** @param {string} label @param {Child} control @param {Child} [hint] */
export function field(label, control, hint) {
  const labelled = h("label", {}, h("span", {}, label), control);
  return h("div.field", { key: label }, labelled, hint && h("small.muted", {}, hint));
}

/** @param {string} name @param {Props} props */
export function input(name, props = {}) {
  return h("input", { name, autocomplete: "off", spellcheck: "false", ...props });
}

/** @param {string} name @param {string[][]} options Values and labels. @param {Props} props */
export function select(name, options, props = {}) {
  const choices = options.map(([value, label]) => h("option", { value }, label));
  return h("select", { name, ...props }, choices);
}

/** Returns a checkbox that is kept in the address. @param {string} label @param {string} name */
export function toggle(label, name) {
  const checked = parameter(name) === "true";
  const onchange = () => setQuery({ [name]: !checked || null, offset: null });
  return h("label.check", {}, input(name, { type: "checkbox", checked, onchange }), label);
}

/** @param {Event} event */
export const valueOf = (event) => /** @type {HTMLInputElement} */ (event.target).value;

const DEFAULT_RANGE_MS = 600_000;
let sinceMs = 0;

/** Returns the address's `since`, which other pages keep, while it shortens the default range. */
function chartsStartMs() {
  sinceMs = Number(parameter("since")) * 1000 || sinceMs;
  return Math.abs(Date.now() - sinceMs) < DEFAULT_RANGE_MS ? sinceMs : 0;
}

/** Returns the buttons that choose the range of a page's charts. */
export function rangePicker() {
  const choice = (/** @type {string} */ label, /** @type {string} */ range) =>
    button(label, () => setQuery({ range }), { "aria-pressed": parameter("range") === range });
  const since = chartsStartMs();
  const choices = [
    since > 0 && choice(`Since ${clock(since)}`, ""),
    choice("1 min", "1m"),
    choice("10 min", since > 0 || parameter("range") === "10m" ? "10m" : ""),
    choice("24 h", "24h"),
  ];
  const props = { role: "group", "aria-label": "Time range", title: MEANINGS.get("Time range") };
  return h("div.segments", props, choices);
}

/**
 * Returns a card with a chart of a history.
 * @param {string} title
 * @param {{of: string, name?: string}} subject
 * @param {import("./charts.js").Series[]} series
 * @param {import("./format.js").Format} format
 */
export function historyCard(title, subject, series, format) {
  const range = parameter("range") === "24h" ? "24h" : "10m";
  const history = load("history", { ...subject, range }, subject.of + (subject.name ?? ""));
  return card(
    title,
    loaded(history, (timeline) => {
      const since = parameter("range") ? 0 : chartsStartMs();
      const start = parameter("range") === "1m" ? timeline.end_ms - 60_000 : since;
      return lineChart(title, timeline, series, format, start);
    }),
  );
}

/** Returns the series of a rate in both directions. @param {"records" | "bytes"} unit */
export const inAndOut = (unit) => [
  { name: `in_${unit}_per_second`, label: "In", color: "first" },
  { name: `out_${unit}_per_second`, label: "Out", color: "second" },
];
