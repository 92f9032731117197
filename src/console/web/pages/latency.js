// Where the time of Produce and Fetch requests went, and the slowest requests.

import { stackedBar } from "../charts.js";
import { h } from "../dom.js";
import { clock, duration, exact, latency, percent, words } from "../format.js";
import { load } from "../poll.js";
import { numberColumn, table } from "../table.js";
import {
  card,
  empty,
  historyCard,
  link,
  loaded,
  muted,
  name,
  pageHeader,
  rangePicker,
  stat,
} from "../widgets.js";

/** What a request waits for in each stage, in their usual order. */
const STAGES = new Map([
  ["throttle", "a quota's pause"],
  ["queue", "decoding"],
  ["mesh", "another shard"],
  ["wait", "new records"],
  ["write_group", "the next write"],
  ["disk", "the device"],
  ["replicas", "the followers"],
  ["earlier_responses", "its turn to reply"],
  ["socket", "the send"],
]);

/** The wait that a consumer asks for is no delay, and would hide all other stages. */
const isDelay = (/** @type {string} */ stage) => stage !== "wait";

/** @param {string} stage */
const color = (stage) => (STAGES.has(stage) ? `stage-${stage}` : "stage-wait");

/** @param {string} stage */
const stageKey = (stage) => h("span.key", { class: color(stage) }, words(stage));

/** @param {[string, Figure][]} stages */
function stageBar(stages) {
  const parts = stages
    .filter(([stage]) => isDelay(stage))
    .map(([stage, seconds]) => ({
      value: seconds ?? 0,
      color: color(stage),
      label: `${words(stage)} ${latency(seconds)}`,
    }));
  return stackedBar(parts);
}

/** @param {SlowRequest} request */
function stagesOf({ stage_seconds: seconds }) {
  const order = [...STAGES.keys()];
  return Object.entries(seconds).sort(([a], [b]) => order.indexOf(a) - order.indexOf(b));
}

/** @type {Column<SlowRequest>[]} */
const SLOW_COLUMNS = [
  { label: "Ended", kind: "optional", cell: (it) => clock(it.ended_ms) },
  { label: "Request", cell: (it) => it.api },
  { label: "Client", cell: (it) => name(it.client_id) },
  { label: "Topic", cell: (it) => (it.topic ? link("topics", it.topic) : name(null)) },
  { label: "Node / shard", kind: "optional", cell: (it) => `${it.node} / ${it.shard}` },
  numberColumn("Total", "total_seconds", latency),
  { label: "Stages", kind: "optional", cell: (it) => stageBar(stagesOf(it)) },
  {
    label: "Longest stage",
    cell(it) {
      const [longest] = stagesOf(it)
        .filter(([stage]) => isDelay(stage))
        .sort((a, b) => b[1] - a[1]);
      return longest && [stageKey(longest[0]), muted(` ${latency(longest[1])}`)];
    },
  },
];

/** @type {Page} */
export const latencyPage = () => () => {
  const figures = load("latency");
  const span =
    figures.data &&
    `Where requests spent their time in the last ${duration(figures.data.window_seconds)}`;
  return [
    pageHeader("Latency", span, rangePicker()),
    loaded(figures, (it) => [
      h(
        "dl.stats",
        {},
        it.apis.map((api) =>
          stat(`${api.api} p99`, latency(api.p99_seconds), `median ${latency(api.p50_seconds)}`),
        ),
        stat(
          "Flush time",
          latency(it.flush_mean_seconds),
          "the devices' mean, part of the stage Disk",
        ),
      ),
      h("div.columns", {}, it.apis.map(stagesCard)),
      h("div.columns", {}, it.apis.map(stagesOverTime)),
      card(
        "Slowest requests of the last minute",
        it.slowest.length === 0
          ? empty("No requests")
          : table(SLOW_COLUMNS, it.slowest, (row) => `${row.node} ${row.shard} ${row.ended_ms}`),
      ),
    ]),
  ];
};

/** @param {ApiLatency} api */
function stagesCard({ api, requests, stages }) {
  if (requests === 0) return card(api, empty(`No ${api} requests`, "Stages appear under load."));
  const delays = stages.filter((it) => isDelay(it.stage));
  const sum = delays.reduce((all, it) => all + (it.mean_seconds ?? 0), 0);
  /** @type {Column<ApiLatency["stages"][number]>[]} */
  const columns = [
    { label: "Stage", cell: (it) => stageKey(it.stage) },
    { label: "Waits for", kind: "optional", cell: (it) => muted(STAGES.get(it.stage)) },
    numberColumn("Mean", "mean_seconds", latency),
    numberColumn("p99", "p99_seconds", latency),
    {
      label: "Share",
      kind: "number",
      cell: (it) => percent(isDelay(it.stage) && sum > 0 ? (it.mean_seconds ?? 0) / sum : null),
    },
  ];
  const bar = stageBar(stages.map((it) => [it.stage, it.mean_seconds]));
  const body = h(
    "div.stages",
    {},
    bar,
    table(columns, stages, (it) => it.stage),
  );
  return card(api, body, muted(`${exact(requests)} requests · mean delay ${latency(sum)}`));
}

/** @param {ApiLatency} api */
function stagesOverTime({ api, stages }) {
  const delays = stages.filter((it) => isDelay(it.stage));
  const series = delays.map(({ stage }) => ({
    name: stage,
    label: words(stage),
    color: color(stage),
  }));
  return historyCard(`${api}, mean of each stage`, { of: "latency", name: api }, series, latency);
}
