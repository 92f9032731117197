// What `thalweg mirror run` has last reported to this cluster, and a topic's `mirror.state`.

import { session } from "../api.js";
import { h } from "../dom.js";
import { UNKNOWN, duration, exact, plural, printable, sentence } from "../format.js";
import { LATE_MS, load, polling } from "../poll.js";
import { href } from "../route.js";
import { filterBox, listing, numberColumn, pagedTable, table } from "../table.js";
import { badge, card, empty, link, loaded, muted, notice, pageHeader, stat } from "../widgets.js";

export const STATE_TOPIC = "_thalweg_mirror";
const SUMMARY = "The copies in this cluster, as the mirror last reported them";
const UNVERIFIED = "Compacted partitions whose keys have yet to be compared with the source";

/** @type {Column<MirrorRow>[]} */
const COLUMNS = [
  {
    label: "Topic",
    sort: "name",
    cell: (it) => [link("topics", it.name), it.is_backup && badge("Backup", "info")],
  },
  { label: "State", sort: "state", cell: stateBadge },
  {
    label: "Lag in offsets",
    sort: "lag_offsets",
    kind: "number",
    cell: (it) => lagText(it.lag_offsets, it.state === "promoted"),
  },
  numberColumn("Report age", "age_seconds", duration, "optional"),
  { ...numberColumn("Unverified", "unverified_partitions", exact, "optional"), hint: UNVERIFIED },
  { label: "Reason", cell: (it) => it.reason && h("bdi.name", {}, printable(it.reason)) },
];

/** @type {Column<{name: string, state: string}>[]} */
const GROUP_COLUMNS = [
  { label: "Group", cell: (it) => link("groups", it.name) },
  { label: "State", cell: (it) => badge(it.state, it.state === "Moved" ? "info" : undefined) },
];

/** @param {Decimal | null} lag @param {boolean} isPromoted */
const lagText = (lag, isPromoted) => (isPromoted ? UNKNOWN : lag ? exact(lag) : "Unknown");

/** A copy looks healthy only while its lag is known. @param {MirrorRow} row */
function stateBadge({ state, lag_offsets: lag, reason }) {
  const tones = new Map([
    ["stopped", "bad"],
    ["promoted", reason ? "bad" : "info"],
    ["copying", lag ? "good" : "warn"],
  ]);
  const label = state === "read-only" ? state : state.replace("-", " ");
  return badge(sentence(label), tones.get(state) ?? "warn");
}

/** @param {Mirror} mirror @returns {Mirror} */
const withoutLag = (mirror) => ({
  ...mirror,
  lag_offsets: null,
  rows: mirror.rows.map((it) => ({ ...it, lag_offsets: null, age_seconds: null })),
});

/** @type {Page} */
export function mirrorPage() {
  let received = { data: /** @type {Mirror | undefined} */ (undefined), atMs: 0 };
  return () => {
    const state = listing("state");
    const polled = load("mirror", state.query);
    if (polled.data !== received.data) received = { data: polled.data, atMs: performance.now() };
    // Other pages keep their figures during an outage, but a cutover may rely on this lag.
    const isLate = !polling.isPaused && performance.now() - received.atMs > LATE_MS;
    const isOutdated = polled.error || isLate;
    const body = loaded(polled, (it) => report(isOutdated ? withoutLag(it) : it, state));
    return [pageHeader("Mirror", SUMMARY), body];
  };
}

/** @param {Mirror} mirror @param {import("../table.js").Listing} state */
function report(mirror, state) {
  const { states, copied_groups: copied, moved_groups: moved } = mirror;
  const count = Object.values(states).reduce((sum, it) => sum + it, 0);
  if (count === 0) return h("section.card", {}, noCopies());
  const topics =
    mirror.total > 0
      ? pagedTable(COLUMNS, mirror, (it) => it.name, state)
      : empty("No topic matches", "Try a shorter filter.");
  const lag = lagText(mirror.lag_offsets, states.promoted === count);
  return [
    problems(mirror),
    h(
      "dl.stats",
      {},
      stat("Lag", lag, "offsets to copy"),
      stat("Copying", exact(states.copying), `of ${plural(count, "topic")}`),
      stat("Promoted", exact(states.promoted), `of ${plural(count, "topic")}`),
      stat("Groups copied", exact(copied.total), "follow the source"),
      stat("Groups moved", exact(moved.total), "consume here"),
    ),
    card("Topics", topics, filterBox("Filter topics and groups", state)),
    groups(mirror),
  ];
}

/** @param {Mirror} mirror */
function problems({ states: { stopped, "not-running": unreported }, errors }) {
  return [
    errors.map((it) =>
      notice("bad", h("b", {}, "The mirror reports an error. "), h("bdi", {}, printable(it))),
    ),
    stopped > 0 &&
      notice(
        "bad",
        h("b", {}, `${plural(stopped, "topic")} stopped. `),
        "Copying cannot continue, for the reason below.",
      ),
    unreported > 0 &&
      notice(
        "warn",
        h("b", {}, `No mirror reports on ${plural(unreported, "topic")}. `),
        ["Check that ", h("code", {}, "thalweg mirror run"), " is running."],
      ),
  ];
}

/** @param {Mirror} mirror */
function groups({ copied_groups: copied, moved_groups: moved }) {
  const rows = [
    ...copied.names.map((name) => ({ name, state: "Copied" })),
    ...moved.names.map((name) => ({ name, state: "Moved" })),
  ];
  const total = copied.total + moved.total;
  const count = rows.length < total && muted(`${rows.length} of ${exact(total)}`);
  const body = table(GROUP_COLUMNS, rows, (it) => it.name);
  return rows.length > 0 && card("Groups", body, count);
}

function noCopies() {
  const hidden = session.login_required ? "There are none, or your ACLs hide them. " : "";
  return empty(
    "No mirrored topics",
    `${hidden}The mirror copies the topics of a Kafka or Thalweg cluster to the same offsets ` +
      "here, for a move, a standby or a backup. To see what it would copy:",
    "thalweg mirror check --from SOURCE:9092 --to TARGET:9092",
  );
}

/** Returns whether a topic is known to be `mirroring` or `read-only`. @param {Topic} topic */
export const isMirrored = (topic) => (topic.mirror_state ?? "none") !== "none";

/** Explains why a topic takes no records. @param {Topic} topic */
export function mirrorNotice(topic) {
  if (!isMirrored(topic)) return null;
  const [title, text] =
    topic.name === STATE_TOPIC
      ? ["The mirror's state", "The copies and their cutover depend on this topic."]
      : topic.mirror_state === "mirroring"
        ? ["Mirroring", "Producers are refused, and most configs follow the source."]
        : ["Read-only", "Producers are refused, for a cutover to or from this cluster."];
  const page = h("a", { href: href("mirror") }, "Show the mirror");
  return notice("first", h("b", {}, `${title}. `), `${text} `, page);
}
