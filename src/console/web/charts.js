// Line charts, sparklines and stacked bars, as SVG that stretches to its container.

import { h } from "./dom.js";
import { bytes, byteRate, clock, duration, latency } from "./format.js";

/** @typedef {{name: string, label: string, color: string}} Series */

const GRID_LINES = 4;
/** A young history is stretched over the chart, but not beyond this many points. */
const POINTS_MIN = 60;
/** Beyond `POINTS_MIN`, lines show the mean of this many points, or noise would draw a band. */
const SMOOTHED_POINTS = 5;

/** The point under the pointer or the arrow keys, as a share of its chart's width. */
const cursor = { chart: "", share: 1 };

/**
 * Returns the paths of a line and of the area below it, in a square of 100. Nulls leave gaps.
 * @param {Figure[]} values @param {number} top
 */
function paths(values, top) {
  /** @type {[string, string][][]} */
  const runs = [[]];
  values.forEach((value, index) => {
    const x = ((100 * index) / Math.max(1, values.length - 1)).toFixed(2);
    if (value === null) runs.push([]);
    else runs[runs.length - 1].push([x, (100 - (100 * value) / top).toFixed(2)]);
  });
  const drawn = runs.filter((run) => run.length > 0);
  const line = drawn.map((run) => `M${run.join("L")}h0`);
  const area = drawn.map((run) => `M${run[0][0]},100L${run.join("L")}V100Z`);
  return [h("path.area", { d: area.join("") }), h("path.line", { d: line.join("") })];
}

/** @param {string} selector @param {Child[]} children */
function canvas(selector, ...children) {
  const props = { viewBox: "0 0 100 100", preserveAspectRatio: "none", "aria-hidden": true };
  return h(selector, props, children);
}

/** @param {Figure[]} values */
const largest = (values) => Math.max(0, ...values.map((value) => value ?? 0));

/**
 * Returns the top of an axis whose grid lines are round numbers in their unit.
 * @param {number} value @param {import("./format.js").Format} format
 */
function axisTop(value, format) {
  const step = format === latency ? value / GRID_LINES || 1e-3 : Math.max(1, value / GRID_LINES);
  if (format === bytes || format === byteRate) return 2 ** Math.ceil(Math.log2(step)) * GRID_LINES;
  const unit = format === duration ? ([86400, 3600, 60].find((it) => 2 * step > it) ?? 1) : 1;
  if (unit > 1 && step < unit) return unit * GRID_LINES;
  const power = unit * 10 ** Math.floor(Math.log10(step / unit));
  const factor = [1, 2, 3, 5].find((it) => it * power >= step) ?? 10;
  return factor * power * GRID_LINES;
}

/**
 * Replaces each value by the mean of the last `width`. Gaps remain.
 * @param {Figure[]} values @param {number} width
 */
function smoothed(values, width) {
  return values.map((value, index) => {
    const last = values.slice(Math.max(0, index + 1 - width), index + 1);
    const known = last.flatMap((it) => it ?? []);
    return value === null ? null : known.reduce((sum, it) => sum + it) / known.length;
  });
}

/** @param {Figure[]} values */
export function sparkline(values, color = "first") {
  return canvas(`svg.sparkline.${color}`, paths(values, largest(values) * 1.15 || 1));
}

/**
 * Draws series over time. The legend shows the newest values, or those under the cursor.
 * @param {string} label
 * @param {Timeline} timeline
 * @param {Series[]} series
 * @param {import("./format.js").Format} format
 * @param {number} startMs Hides the points until then, whose peaks would flatten the later ones.
 */
export function lineChart(label, timeline, series, format, startMs) {
  const shown = Math.floor((timeline.end_ms - startMs) / (timeline.step_seconds * 1000));
  const all = series.map(({ name }) => (shown > 0 && timeline.series[name]?.slice(-shown)) || []);
  const known = all.map((it) => it.length - [...it, 0].findIndex((value) => value !== null));
  const count = Math.max(POINTS_MIN, ...known);
  const points = all.map((it) =>
    Array.from({ length: count }, (_, index) => it[it.length - count + index] ?? null),
  );
  // A latency already covers several seconds, and its peaks are what matters.
  const width = count > POINTS_MIN && format !== latency ? SMOOTHED_POINTS : 1;
  const lines = points.map((it) => smoothed(it, width));
  const means = width > 1 && `Means of ${duration(width * timeline.step_seconds)}`;
  const top = axisTop(largest(lines.flat()), format);
  const hasCursor = cursor.chart === label;
  const at = hasCursor ? Math.round(cursor.share * (count - 1)) : count - 1;
  const time = (/** @type {number} */ index) =>
    clock(timeline.end_ms - (count - 1 - index) * timeline.step_seconds * 1000);
  const grid = Array.from({ length: GRID_LINES + 1 }, (_, index) => index / GRID_LINES);
  const x = (100 * at) / (count - 1);
  const legend = series.map((it, index) =>
    h(`span.key.${it.color}`, {}, it.label, " ", h("b", {}, format(lines[index][at]))),
  );
  const plot = canvas(
    "svg",
    grid.map((share) => h("path.grid", { d: `M0,${100 * share}H100` })),
    series.map((it, index) => h(`g.${it.color}`, {}, paths(lines[index], top))),
    hasCursor && h("path.cursor", { d: `M${x},0V100` }),
  );
  /** @param {string} selector @param {string[]} labels */
  const axis = (selector, labels) =>
    h(
      selector,
      { "aria-hidden": true },
      labels.map((text) => h("span", {}, text)),
    );
  return h(
    "div.chart",
    { class: series.length > 2 && "many" },
    h("div.legend", {}, legend, hasCursor ? h("time", {}, time(at)) : h("small", {}, means)),
    axis(
      "div.y-axis",
      grid.map((share) => (known.some(Boolean) ? format(top * (1 - share)) : "")),
    ),
    h("div.plot", plotProps(label, count), plot, !known.some(Boolean) && h("p", {}, "No data yet")),
    axis(
      "div.x-axis",
      [0, 0.5, 1].map((share) => time(Math.round(share * (count - 1)))),
    ),
  );
}

/** Returns the props that move the cursor. @param {string} chart @param {number} count */
function plotProps(chart, count) {
  const move = (/** @type {number} */ share) =>
    Object.assign(cursor, { chart, share: Math.min(1, Math.max(0, share)) });
  const hide = () => Object.assign(cursor, { chart: "", share: 1 });
  return {
    tabindex: 0,
    role: "img",
    "aria-label": `${chart} over time. The left and right arrow keys select a point.`,
    onpointerleave: hide,
    onblur: hide,
    onpointermove(/** @type {PointerEvent} */ event) {
      const box = /** @type {Element} */ (event.currentTarget).getBoundingClientRect();
      move((event.clientX - box.left) / box.width);
    },
    onkeydown(/** @type {KeyboardEvent} */ event) {
      const direction = { ArrowLeft: -1, ArrowRight: 1 }[event.key];
      if (!direction || event.altKey) return;
      event.preventDefault();
      move(cursor.share + (direction * (event.shiftKey ? 10 : 1)) / (count - 1));
    },
  };
}

/**
 * Draws parts side by side, as shares of `whole`.
 * @param {{value: number, color: string, label: string}[]} parts
 */
export function stackedBar(parts, whole = parts.reduce((sum, part) => sum + part.value, 0)) {
  let end = 0;
  const rectangles = parts.map(({ value, color, label }) => {
    const width = whole > 0 ? (100 * Math.max(0, value)) / whole : 0;
    end += width;
    const box = { x: (end - width).toFixed(2), width: width.toFixed(2), height: 100 };
    return h("rect", { class: color, ...box }, h("title", {}, label));
  });
  const label = parts.map((part) => part.label).join(", ");
  return h("div.bar", { role: "img", "aria-label": label }, canvas("svg", rectangles));
}

/** Draws a share from 0 to 1. @param {number} share @param {string} label */
export function meter(share, label, color = "first") {
  return stackedBar([{ value: share, color, label }], 1);
}
