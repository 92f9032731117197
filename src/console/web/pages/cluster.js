// The cluster map: nodes, their links, shards and disks, and the moves.

import { meter } from "../charts.js";
import { h } from "../dom.js";
import {
  byteRate,
  bytes,
  duration,
  exact,
  latency,
  percent,
  plural,
  sentence,
  words,
} from "../format.js";
import { MEANINGS } from "../meanings.js";
import { load } from "../poll.js";
import { href } from "../route.js";
import { badge, card, loaded, muted, notice, pageHeader } from "../widgets.js";
import { movesCard, movesNotice } from "./moves.js";

/**
 * What the cluster's status and the node's own summary say. Either may be missing.
 * @typedef {{id: number, status?: NodeStatus, figures?: NodeRow, isController: boolean}} MapNode
 */

const BOX = { width: 182, height: 62 };
/** With more nodes, only the links with a problem have a label. */
const LABELLED_NODES_MAX = 5;
/** A follower with less lag keeps up. */
const BEHIND_SECONDS = 2;

/** @type {Page} */
export const clusterPage = () => () => {
  const [cluster, summaries] = [load("cluster"), load("nodes")];
  const nodes = merge(cluster.data, summaries.data?.rows ?? []);
  const summary = cluster.data && `${plural(nodes.length, "node")} · id ${cluster.data.cluster_id}`;
  const caption =
    nodes.length <= LABELLED_NODES_MAX
      ? "Links show what followers have yet to copy, apart from moves"
      : "Only links that are down or behind have a label";
  return [
    pageHeader(["Cluster", cluster.data && health(cluster.data)], summary),
    (cluster.data || cluster.error) && loaded(cluster, findings),
    cluster.data?.cleanup_holds.map((text) => notice("info", prose(text))),
    cluster.data && movesCard(cluster.data.moves),
    loaded(summaries, () => [
      nodes.length > 1 && card("Map", [map(nodes), mapList(nodes)], muted(caption)),
      h("div.nodes", {}, nodes.map(nodeCard)),
    ]),
  ];
};

/** @param {Cluster} cluster */
export function health(cluster) {
  if (cluster.has_hidden_topics && cluster.findings.length === 1) return badge("Unknown", "warn");
  if (!cluster.is_healthy) return badge("Needs attention", "bad");
  return cluster.moves.total > 0 ? badge("Balancing") : badge("Healthy", "good");
}

/** Shows the quoted commands in a text as code. @param {string} text */
const prose = (text) =>
  text.split(/'(thalweg [^']+)'/).map((part, index) => (index % 2 ? h("code", {}, part) : part));

/** Shows the findings and any moves. @param {Cluster} cluster */
export function findings(cluster) {
  const lines = cluster.findings.map(({ message, remedy }) =>
    h("p", {}, h("b", {}, sentence(message), ". "), remedy && prose(remedy)),
  );
  const isOutage = cluster.findings.some((it) => it.severity === "error");
  return [lines.length > 0 && notice(isOutage ? "bad" : "warn", lines), movesNotice(cluster.moves)];
}

/** @param {Cluster | undefined} cluster @param {NodeRow[]} rows @returns {MapNode[]} */
function merge(cluster, rows) {
  const ids = new Set([...(cluster?.nodes ?? []), ...rows].map((it) => it.node));
  return [...ids]
    .sort((a, b) => a - b)
    .map((id) => {
      const figures = rows.find((it) => it.node === id);
      const isController = cluster ? cluster.controller === id : figures?.is_controller === true;
      return { id, figures, isController, status: cluster?.nodes.find((it) => it.node === id) };
    });
}

/** Returns the state and its tone. @param {MapNode} node */
function stateOf({ status, figures }) {
  if (figures?.is_disk_full && !figures.is_silent) return ["Disk full", "bad"];
  if (status?.is_stopped) return ["Stopped", "warn"];
  if (status && status.state !== "up") {
    return [words(status.state), status.state === "empty" ? "warn" : "bad"];
  }
  if (status?.slow_cause) return [`Slow ${status.slow_cause}`, "warn"];
  if (status?.demoted_by) return ["Demoted", "warn"];
  if (figures?.is_silent) return ["Silent", "warn"];
  return figures?.is_ready === false ? ["Not ready", "warn"] : ["Up", "good"];
}

/** Draws the nodes on an ellipse. @param {MapNode[]} nodes */
function map(nodes) {
  const radius = { x: 150 + 36 * nodes.length, y: nodes.length > 2 ? 34 * nodes.length : 0 };
  const places = nodes.map((node, index) => {
    const angle = 2 * Math.PI * (index / nodes.length) - (nodes.length > 2 ? Math.PI / 2 : Math.PI);
    return { node, x: radius.x * Math.cos(angle), y: radius.y * Math.sin(angle) };
  });
  const links = places.flatMap((from, index) =>
    places.slice(index + 1).map((to, skipped) => {
      const { text, tone } = linkState(from.node, to.node);
      // Opposite links cross in the centre, where labels would overlap.
      const share = skipped > 0 && 2 * (skipped + 1) === nodes.length ? 0.33 : 0.5;
      const at = { x: from.x + (to.x - from.x) * share, y: from.y + (to.y - from.y) * share + 4 };
      const hasLabel = tone !== "good" || nodes.length <= LABELLED_NODES_MAX;
      const line = h("line", { x1: from.x, y1: from.y, x2: to.x, y2: to.y });
      return h("g.link", { class: tone }, line, hasLabel && h("text", at, text));
    }),
  );
  const top = -radius.y - BOX.height / 2 - 4;
  const height = Math.max(...places.map((it) => it.y)) + BOX.height / 2 + 4 - top;
  const width = 2 * radius.x + BOX.width + 8;
  const label = nodes.map((node) => `Node ${node.id}: ${stateOf(node)[0]}`).join(", ");
  const frame = { viewBox: `${-width / 2} ${top} ${width} ${height}`, width, height };
  return h("svg.map", { ...frame, role: "img", "aria-label": label }, links, places.map(mapBox));
}

/** Replaces the map in a narrow window. @param {MapNode[]} nodes */
function mapList(nodes) {
  /** @param {string} label @param {string[]} state */
  const row = (label, [text, tone]) => h("div.peer", {}, label, badge(text, tone));
  const links = nodes.flatMap((from, index) =>
    nodes.slice(index + 1).map((to) => {
      const { text, tone } = linkState(from, to);
      const isListed = tone !== "good" || nodes.length <= LABELLED_NODES_MAX;
      return isListed && row(`Link ${from.id}–${to.id}`, [text, tone]);
    }),
  );
  const states = nodes.map((node) => row(titleOf(node), stateOf(node)));
  return h("div.map-list", {}, states, links);
}

/** @param {MapNode} node */
const titleOf = (node) => `Node ${node.id}${node.isController ? " · controller" : ""}`;

/** @param {{node: MapNode, x: number, y: number}} place */
function mapBox({ node, x, y }) {
  const [state, tone] = stateOf(node);
  const traffic = `${byteRate(node.figures?.in_bytes_per_second)} in`;
  return h(
    "g.box",
    { class: tone, transform: `translate(${x - BOX.width / 2} ${y - BOX.height / 2})` },
    h("rect", { ...BOX, rx: 10 }),
    h("circle", { cx: 18, cy: 22, r: 4 }),
    h("text.title", { x: 30, y: 27 }, titleOf(node)),
    h("text", { x: 30, y: 46 }, tone === "good" ? traffic : state),
  );
}

/** Combines both ends' reports of a link. @param {MapNode} a @param {MapNode} b */
function linkState(a, b) {
  const reports = [
    [a, b],
    [b, a],
  ].flatMap(([from, to]) =>
    from.figures && !from.figures.is_silent
      ? from.figures.links.filter((it) => it.node === to.id)
      : [],
  );
  if (reports.length === 0) return { text: "unknown", tone: "warn" };
  if (reports.some((it) => !it.is_up)) return { text: "link down", tone: "bad" };
  const lag = reports.reduce((sum, it) => sum + (it.lag_bytes ?? 0), 0);
  const seconds = Math.max(...reports.map((it) => it.lag_seconds ?? 0));
  if (seconds >= BEHIND_SECONDS) return { text: `${duration(seconds)} behind`, tone: "warn" };
  const isKeptOut = a.status?.kept_out_of_isr || b.status?.kept_out_of_isr;
  if (isKeptOut) return { text: "copying, outside the ISR", tone: "warn" };
  return { text: lag > 0 ? bytes(lag) : "in sync", tone: "good" };
}

/** @param {MapNode} node */
function nodeCard(node) {
  const { status, figures } = node;
  const [state, tone] = stateOf(node);
  const roles = [
    status?.address,
    node.isController ? "controller" : status?.is_voter && "voter",
    status?.roles === "controller" && "no clients",
    status?.slow_cause && status.demoted_by && "demoted",
    figures?.is_local && "this console",
  ];
  const isOld = figures?.is_silent;
  const body = h(
    "div.node",
    {},
    h("p.muted", {}, roles.filter(Boolean).join(" · "), configsLink(node)),
    status?.why_needed && h("p", {}, status.why_needed),
    isOld &&
      notice(
        "warn",
        figures.age_seconds === null
          ? "This node has sent no figures."
          : `These figures are ${duration(figures.age_seconds)} old.`,
      ),
    figures ? nodeFigures(figures, status) : h("p.muted", {}, "This node has sent no figures."),
  );
  const mayStop =
    status?.state === "up" && (status.may_stop ? badge("May stop") : badge("Do not stop", "warn"));
  return card(`Node ${node.id}`, body, mayStop, badge(state, tone));
}

/** @param {NodeRow} it @param {NodeStatus} [status] */
function nodeFigures(it, status) {
  const facts = [
    ["In", byteRate(it.in_bytes_per_second)],
    ["Out", byteRate(it.out_bytes_per_second)],
    ["Flush time", latency(it.flush_mean_seconds)],
    ["Leader of", exact(status?.leads ?? it.leader_partitions)],
    ["In sync", status ? `${exact(status.in_sync)} of ${exact(status.replicas)}` : "–"],
    ["Under-replicated", exact(it.under_replicated_partitions)],
    ["Connections", exact(it.connections)],
    ["Batches", bytes(it.disk_use?.batches_bytes)],
    ["Index", bytes(it.disk_use?.index_bytes)],
    ["Dead bytes", bytes(it.disk_use?.dead_bytes)],
    ["Spare files", bytes(it.disk_use?.spare_bytes)],
    ["Age that fits", duration(it.retention_disk_age_seconds)],
  ];
  /** @param {string} label @param {number} share @param {string} text @param {string} title */
  const gauge = (label, share, text, title) =>
    h(
      "div.gauge",
      { title },
      h("span", {}, label),
      meter(share, `${label}: ${percent(share)}`, share > 0.9 ? "bad" : "first"),
      muted(text),
    );
  const shards = it.shards.map(({ shard, load, partitions, connections }) =>
    gauge(
      `Shard ${shard}`,
      load ?? 0,
      `${percent(load)} busy`,
      `${exact(partitions)} partitions, ${exact(connections)} connections`,
    ),
  );
  const disks = it.disks.map(({ path, free_bytes: free, size_bytes: size }) =>
    gauge("Disk", size > 0 ? 1 - free / size : 0, `${bytes(free)} free`, `${path}, ${bytes(size)}`),
  );
  const links = it.links.map(({ node, is_up: isUp, lag_bytes: lag, lag_seconds: seconds }) => {
    let text = lag ? `${bytes(lag)}, ${latency(seconds)} behind` : "caught up";
    if ((seconds ?? 0) >= BEHIND_SECONDS) text = `${duration(seconds)} behind`;
    return h("div.peer", {}, `To node ${node}`, isUp ? muted(text) : badge("Link down", "bad"));
  });
  const list = facts.map(([label, value]) =>
    h("div", { title: MEANINGS.get(label) }, h("dt", {}, label), h("dd", {}, value)),
  );
  return [h("dl.facts", {}, list), h("div.gauges", {}, shards, disks, !it.is_silent && links)];
}

/** Only a running broker describes its configs. @param {MapNode} node */
function configsLink({ id, status }) {
  const link = h("a", { href: href("cluster", String(id), "configs") }, "Configs");
  return status?.state === "up" && status.roles !== "controller" && [" · ", link];
}
