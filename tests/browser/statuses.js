// Statuses and charts claim only what is known. A stall takes a minute, so other tests run between
// `early` and `late`.

"use strict";

const assert = require("node:assert/strict");
const { card, eventually } = require("./tab.js");

const STUCK = { topic: "orders", partition: 2, offset: "3" };

/** Starts the group `stuck`, which reads all partitions of its topic but one. */
async function startStuckGroup(workload) {
  const consumer = workload.client("stuck").consumer({ groupId: "stuck", maxWaitTimeInMs: 500 });
  await consumer.connect();
  await consumer.subscribe({ topic: STUCK.topic });
  const eachBatch = ({ batch }) => {
    const next = { ...STUCK, partition: batch.partition, offset: batch.highWatermark };
    return consumer.commitOffsets([batch.partition === STUCK.partition ? STUCK : next]);
  };
  await consumer.run({ autoCommit: false, eachBatch });
}

/** Returns the texts of a chart of one point a second, in one string. */
function chartTexts(tab, values, format, startMs = 0) {
  const draw = async ([values, format, startMs]) => {
    const [charts, formats] = await Promise.all([import("/charts.js"), import("/format.js")]);
    const timeline = { step_seconds: 1, end_ms: 1000 * values.length, series: { values } };
    const series = [{ name: "values", label: "In", color: "first" }];
    const texts = (it) => (it?.children ?? it)?.flatMap?.(texts) ?? (it || []);
    return texts(charts.lineChart("In", timeline, series, formats[format], startMs)).join("|");
  };
  return tab.page.evaluate(draw, [values, format, startMs]);
}

exports.early = {
  async "a group that is behind is unknown until it has been measured"({ workload, tab }) {
    await startStuckGroup(workload);

    await tab.go("groups/stuck");

    await tab.shows(/Unknown[^]*has not yet measured the lag/);
  },

  async "charts have whole ticks, and show means from their start on"({ tab }) {
    const bursts = Array.from({ length: 600 }, (_, index) => (index % 5 === 4 ? 100 : 0));

    assert.match(await chartTexts(tab, [0], "byteRate"), /4 B\/s.3 B\/s.2 B\/s.1 B\/s.0 B/);
    assert.match(await chartTexts(tab, [150], "duration"), /4 min.3 min.2 min.1 min.0 s/);
    assert.match(await chartTexts(tab, bursts, "compact"), /Means of 5 s.20.15.10.5.0/);
    assert.match(await chartTexts(tab, [1e9, 7], "compact", 1000), /\|8\|6\|4\|2\|0\|/);
  },

  async "the map is a list in a narrow window"({ tab }) {
    const size = tab.page.viewportSize();
    await tab.go("cluster");

    await tab.page.setViewportSize({ width: 390, height: 700 });

    await tab.shows(/Node 3[^]*Link 2–3/, card("Map"));
    assert.ok(await tab.page.locator(".map").isHidden());
    await tab.page.setViewportSize(size);
  },

  async "the reads of the console and of cluster verify are not traffic"(world) {
    const { cluster, workload, tab } = world;
    const sums = async () => {
      const { series } = await tab.page.evaluate(async () =>
        (await import("/api.js")).call("GET", "history?of=topic&name=inspected"),
      );
      const both = [series.in_records_per_second, series.out_records_per_second];
      return both.map((rates) => rates.reduce((sum, rate) => sum + rate, 0));
    };
    await cluster.command("topic create inspected --partitions 1");
    await workload.send("inspected", [{ value: "looked at" }]);

    await tab.go("topics/inspected/messages");
    await tab.shows("looked at");
    await cluster.command("cluster verify --topic inspected");

    // The console has no history of a topic until its figures list it.
    tab.expectedFailure = /status of 404.*history/;
    // Once later records are charted, the reads would be too.
    await workload.send("inspected", Array(100).fill({ value: "later" }));
    await eventually(async () => assert.ok((await sums())[0] > 90));
    assert.equal((await sums())[1], 0);
    await tab.go("none");
  },
};

exports.late = {
  async "a stalled group names its stuck partition, and links to the record"({ tab }) {
    const { partition, offset } = STUCK;
    await tab.go("groups/stuck");

    const note = `Stuck on orders-${partition} at offset ${offset} for`;
    await tab.page.getByText(note).waitFor({ timeout: 150_000 });

    await tab.showsRows(card("Offsets"), ["Partition"], ["2 Stuck", 0, 1, 3, 4, 5]);
    await tab.shows(/2 Stuck\s+stuck on 127.0.0.1\s+stuck-\S+/, card("Offsets"));
    await tab.page.getByRole("link", { name: "Show the record" }).click();
    await eventually(async () =>
      assert.deepEqual((await tab.rows("main", "Partition", "Offset"))[0], ["2", offset]),
    );
  },
};
