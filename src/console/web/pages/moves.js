// The reassignments in progress: their bytes, their rate and the time left.

import { meter } from "../charts.js";
import { h } from "../dom.js";
import { UNKNOWN, byteRate, bytes, duration, exact, percent, plural } from "../format.js";
import { table } from "../table.js";
import { card, link, muted, notice } from "../widgets.js";

/** Throttled copies advance in bursts, so a rate needs several polls. */
const RATE_WINDOW_MS = { min: 3000, max: 30_000 };

/** @type {Column<Move>[]} */
const COLUMNS = [
  { label: "Topic", cell: (it) => link("topics", it.topic) },
  { label: "Partition", kind: "number", cell: (it) => String(it.partition) },
  { label: "To node", cell: (it) => it.adding.join(", ") },
  { label: "Off node", kind: "optional", cell: (it) => it.removing.join(", ") },
  { label: "Copied", cell: copied },
  { label: "Waits for", cell: (it) => it.waits_for },
];

/** The recent responses, oldest first. @type {{at: number, left: number, count: number}[]} */
let samples = [];

/** Returns how fast the bytes left shrink, which new records slow down. @param {Moves} moves */
function netRate({ at_ms: at, bytes_left: left, total, queued }) {
  if (left === null) return null;
  const count = total + (queued ?? 0);
  // A sample from before further moves were added is not comparable.
  samples = samples.filter(
    (it) => it.at < at && at - it.at <= RATE_WINDOW_MS.max && it.count >= count,
  );
  samples.push({ at, left, count });
  const elapsed = at - samples[0].at;
  if (elapsed < RATE_WINDOW_MS.min) return null;
  return Math.max(0, ((samples[0].left - left) * 1000) / elapsed);
}

/** Summarizes the moves in one line, if there are any. @param {Moves} moves */
export function movesNotice(moves) {
  const { total, queued, bytes_left: left } = moves;
  const rate = netRate(moves);
  const facts = [
    queued && `${exact(queued)} more queued`,
    left && `${bytes(left)} to copy`,
    left && rate === 0 && "not catching up at present",
    left && rate && `${byteRate(rate)} · about ${duration(Math.ceil(left / rate))} left`,
  ];
  const details = facts.filter(Boolean).map((fact) => ` · ${fact}`);
  const title = h("b", {}, `Moving ${plural(total, "partition")}`);
  return total > 0 && notice("first", title, details.join(""));
}

/** @param {Moves} moves */
export function movesCard({ total, rows }) {
  const body = table(COLUMNS, rows, (it) => `${it.topic}-${it.partition}`);
  const count = rows.length < total && muted(`The first ${rows.length} of ${exact(total)}`);
  return total > 0 && card("Moves", body, count);
}

/** @param {Move} move */
function copied({ copied_bytes: done, total_bytes: total }) {
  if (done === null || total === null) return UNKNOWN;
  if (total === 0) return muted("Nothing to copy");
  return [`${bytes(done)} of ${bytes(total)}`, meter(done / total, percent(done / total))];
}
