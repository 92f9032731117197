// A user follows a slow pipeline from the overview to the client that causes it. A finding needs
// some seconds of traffic, so other tests run between `early` and `late`.

"use strict";

const assert = require("node:assert/strict");
const { setTimeout: sleep } = require("node:timers/promises");
const { card, eventually } = require("./tab.js");
const { MARKUP } = require("./workload.js");

const TOPIC = "invoices";
const GROUP = "billing";
const CLIENT = `slow ${MARKUP}`;
const SEND_INTERVAL_MS = 70;
const ERROR_MAX = 0.2;

/** Starts a pipeline whose consumer waits for 1 MB. Returns the waits that it measures, in ms. */
async function startPipeline(workload, signal) {
  const [ackedMs, waitsMs] = [new Map(), []];
  const settings = { groupId: GROUP, minBytes: 1_000_000, maxWaitTimeInMs: 1000 };
  const consumer = workload.client(CLIENT).consumer(settings);
  const eachBatch = async ({ batch }) => {
    const times = batch.messages.map((it) => ackedMs.get(it.offset)).filter(Boolean);
    waitsMs.push(...times.map((it) => Date.now() - it));
  };
  const send = async () => {
    const [{ baseOffset }] = await workload.send(TOPIC, [{ value: "invoice" }]);
    ackedMs.set(baseOffset, Date.now());
  };
  const produce = async () => {
    while (!signal.aborted) await Promise.allSettled([send(), sleep(SEND_INTERVAL_MS)]);
  };
  await consumer.connect();
  await consumer.subscribe({ topic: TOPIC });
  await consumer.run({ eachBatch });
  void produce();
  return waitsMs;
}

/** Waits until a figure is near the mean of `waitsMs`. */
function showsWait(tab, label, waitsMs) {
  return eventually(async () => {
    const mean = waitsMs.reduce((sum, it) => sum + it, 0) / waitsMs.length;
    const shown = Number(/^(\d+) ms$/.exec(await tab.stat(label))?.[1]);
    assert.ok(Math.abs(shown - mean) < ERROR_MAX * mean, `${label}: ${shown} ms, not ${mean}`);
  });
}

exports.early = {
  async "a client that has closed its connections is listed with its traffic"(world) {
    const { cluster, workload, tab } = world;
    await cluster.command(`topic create ${TOPIC} --partitions 1`);
    const producer = workload.client("nightly").producer();
    await producer.connect();
    const lastWeek = Date.now() - 7 * 86_400_000;
    const messages = [{ value: "x".repeat(500_000), timestamp: lastWeek }];
    await producer.send({ topic: "notes", messages });
    await producer.disconnect();
    const end = new AbortController();
    world.pipeline = { end, waitsMs: startPipeline(workload, end.signal) };

    await tab.go("clients?filter=nightly");

    const labels = ["Client", "Topics", "Connections", "Age on arrival"];
    await tab.showsRows("main", labels, [["nightly", "writes notes", 0, "Unknown"]]);
    assert.match((await tab.rows("main", "Bytes in"))[0][0], /KiB\/s/);
  },
};

exports.late = {
  async "a finding leads from the overview to the client, its topic and its group"(world) {
    const { tab, pipeline } = world;
    const waitsMs = await pipeline.waitsMs;
    const finding = /Client slow <img.*: .* \d+ ms.*fetch\.min\.bytes/;
    await tab.go("");
    await tab.shows(finding);
    await tab.picture("finding");

    await tab.page.locator(".findings").getByRole("link", { name: CLIENT }).click();

    await tab.shows(`Clients / ${CLIENT}`, "h1");
    await tab.shows(/Min bytes\s+977 KiB[^]*Max wait\s+1 s/, card("Consumer"));
    await showsWait(tab, "Readable for", waitsMs);
    await tab.picture("client");
    await tab.page.locator(card("Consumer")).getByRole("link", { name: TOPIC }).click();
    await showsWait(tab, "Until the fetch", waitsMs);
    await tab.shows(finding, ".findings");
    await tab.shows(/Before the broker\s+[\d.]+ .?s[^]*Until the commit\s+[\d.]+ .?s/);
    await tab.picture("delays");
    await tab.page.locator(card("Groups")).getByRole("link", { name: GROUP }).click();
    await tab.shows(`Groups / ${GROUP}`, "h1");
    await tab.shows(finding);
    await tab.go("clients");
    await tab.shows(/slow <img[^]*1 finding/, "tbody");
    await tab.picture("clients");
    assert.equal(await tab.page.locator("main img").count(), 0);
    pipeline.end.abort();
  },
};
