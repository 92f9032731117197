// Each page shows what the command line reports, on any node.

"use strict";

const assert = require("node:assert/strict");
const { NODES } = require("./cluster.js");
const { card, eventually, grouped } = require("./tab.js");
const { LARGE, MARKUP, STOPPED_AT } = require("./workload.js");

const LAG_ERROR_MAX_S = 6;
const NONZERO = /^[\d.]*[1-9]/;

/** Returns the node of a broker id. */
const nodeOf = (broker) => Math.floor(broker / 1000);

/** The page and the command read a figure up to two seconds apart, and on different nodes. */
const DRIFT_MAX = 0.25;
const UNITS = { k: 1e3, KiB: 2 ** 10, MiB: 2 ** 20, µs: 1e-6, ms: 1e-3 };

/** Asserts that a page's text, such as "4.2 KiB/s", is close to a figure above zero. */
function assertNear(text, figure, what) {
  const [, number, unit] = /^([\d.]+) ?([^/]*)/.exec(text);
  const shown = number * (UNITS[unit] ?? 1);
  assert.ok(Math.abs(shown - figure) < DRIFT_MAX * figure, `${what}: ${text}, not ${figure}`);
}

async function listedTopics(cluster) {
  const names = (await cluster.command("topic list")).filter((it) => !it.startsWith("__"));
  const described = await Promise.all(names.map((it) => cluster.command("topic describe", it)));
  return described.flat();
}

module.exports = {
  async "every node's console shows all topics, groups and nodes"({ cluster, tabs }) {
    const topics = await listedTopics(cluster);
    const shapes = topics.map((it) => [
      it.name,
      it.partitions.length,
      it.partitions[0].replicas.length,
    ]);
    const groups = (await cluster.command("group list")).map((it) => it.group).sort();
    const status = await cluster.command("cluster status");
    assert.deepEqual([topics.length, groups.length, status.nodes.length], [3, 3, 3]);

    const check = async (tab) => {
      await tab.go("topics");
      await tab.showsRows("main", ["Topic", "Partitions", "Replicas"], shapes);
      await tab.go("groups");
      await tab.showsRows("main", ["Group"], groups);
      await tab.go("cluster");
      await tab.shows(status.cluster_id);
      for (const { id, address } of status.nodes) {
        await tab.shows(address, card(`Node ${nodeOf(id)}`));
        await tab.shows(/May stop\s+Up[^]*Shard 1[^]*free/, card(`Node ${nodeOf(id)}`));
        await tab.shows(/Batches\s+\d[^]*Spare files\s+\d/, card(`Node ${nodeOf(id)}`));
        await tab.shows(/Age that fits\s+–/, card(`Node ${nodeOf(id)}`));
      }
    };
    await Promise.all(tabs.map(check));
  },

  async "the map has the controller and the leaders of cluster status"({ cluster, tab }) {
    await tab.go("cluster");

    await eventually(async () => {
      const status = await cluster.command("cluster status");
      const controller = `Node ${nodeOf(status.metadata_leader)} · controller`;
      assert.ok((await tab.page.locator(".map").textContent()).includes(controller));
      for (const { id, leads } of status.nodes) {
        assert.match(
          await tab.text(card(`Node ${nodeOf(id)}`)),
          new RegExp(`Leader of\\s+${leads}\\s`),
        );
      }
    });
  },

  async "the overview has live rates, latency and charts"({ tab }) {
    await tab.go("");

    await tab.shows(/Healthy[^]*3 nodes · 3 topics · 58 partitions \(50 internal\) · 3 groups/);
    for (const label of ["Records in", "Records out", "Produce p99", "Stored"]) {
      await eventually(async () => assert.match(await tab.stat(label), NONZERO, label));
    }
    await eventually(async () =>
      assert.deepEqual((await tab.rows(card("Busiest topics"), "Topic"))[0], ["orders"]),
    );
    await tab.shows(/In [\d.]+ KiB\/s/, card("Throughput"));
    // A live update can move the chart away from the pointer, so each attempt points at it again.
    await eventually(async () => {
      await tab.page.locator(`${card("Throughput")} .plot`).hover({ position: { x: 1, y: 1 } });
      const times = await tab.page.locator(`${card("Throughput")} time`).allInnerTexts();
      assert.match(times.join(), /^\d\d:\d\d:\d\d$/);
    });
  },

  async "a topic has the partitions of topic describe"({ cluster, tab }) {
    await tab.go("topics/ledger");

    const labels = ["Partition", "Leader", "Start offset", "End offset"];
    await tab.showsRows(card("Partitions"), labels, async () => {
      const [{ partitions }] = await cluster.command("topic describe ledger");
      return partitions.map((it) => [
        it.partition,
        nodeOf(it.leader),
        it.start_offset,
        it.end_offset,
      ]);
    });
    await tab.page.getByLabel("Show defaults").check();
    await tab.shows(/cleanup.policy\s+delete/, card("Configs"));
  },

  async "a topic names its hottest partition, its producer and its consumer"({ tab }) {
    await tab.go("topics/orders");

    await tab.page.getByRole("button", { name: "Hottest first" }).click();

    await eventually(async () =>
      assert.deepEqual((await tab.rows(card("Partitions"), "Partition"))[0], ["4"]),
    );
    await tab.showsRows(card("Groups"), ["Group"], [MARKUP]);
    await tab.showsRows(
      card("Clients"),
      ["Client", "Role"],
      [
        [MARKUP, "Consumer"],
        ["checkout", "Producer"],
      ],
    );
  },

  async "a stopped group has the lag of group describe, and its age within 6 s"({
    cluster,
    workload,
    tab,
  }) {
    const { offsets } = await cluster.command("group describe stopped");
    const rows = offsets.map((it) => [it.topic, it.committed, it.end, it.lag]);

    await tab.go("groups/stopped");

    await tab.showsRows(card("Offsets"), ["Topic", "Committed", "End offset", "Lag"], rows);
    await eventually(async () =>
      assert.equal(await tab.stat("Lag in records"), `${offsets[0].lag}`),
    );
    const lagAbove = (least) =>
      eventually(async () => {
        const [, minutes, rest = 0] = /^(\d+) min(?: (\d+) s)?$/.exec(
          await tab.stat("Lag in time"),
        );
        const shown = 60 * minutes + Number(rest);
        const age = (Date.now() - workload.ledgerTimeMs(STOPPED_AT)) / 1000;
        assert.ok(
          shown > least && Math.abs(shown - age) <= LAG_ERROR_MAX_S,
          `${shown}, not ${age}`,
        );
        return shown;
      });
    await lagAbove(await lagAbove(0));
  },

  async "a 64-bit committed offset is not rounded"({ tab }) {
    await tab.go("groups/far");

    await tab.showsRows(card("Offsets"), ["Committed"], [grouped(LARGE)]);
  },

  async "a group whose name and client id are markup has its members, as text"({ cluster, tab }) {
    const { members } = await cluster.command("group describe", MARKUP);
    await tab.go("groups");

    await tab.page.getByRole("link", { name: MARKUP }).click();

    await tab.shows(MARKUP, "h1");
    await tab.showsRows(
      card("Members"),
      ["Client", "Partitions"],
      members.map(() => [MARKUP, "orders 0, 1, 2, 3, 4, 5"]),
    );
    assert.equal(members.length, 1);
  },

  async "clients have their user, topics, nodes and rates"({ tab }) {
    await tab.go(`clients?filter=${encodeURIComponent("<img")}`);
    await tab.showsRows("main", ["Client", "User", "Topics"], [[MARKUP, "admin", "reads orders"]]);

    await tab.go("clients?filter=checkout");

    await eventually(async () => assert.match((await tab.rows("main", "Bytes in"))[0][0], /KiB/));
    await tab.page.locator("tbody").getByRole("link", { name: "checkout" }).click();
    await tab.shows(`to node ${NODES.join(", ")}`, card("Connections"));
    await tab.shows(/orders[^]*Acks\s+all[^]*Codec\s+none/, card("Producer"));
    await tab.go(`clients/${encodeURIComponent(MARKUP)}`);
    await tab.shows(MARKUP, "h1");
    await tab.shows(/Min bytes\s+1 B[^]*Max wait\s+500 ms/, card("Consumer"));
  },

  async "the overview, clients and latency have the figures of thalweg top"({ cluster, tab }) {
    const hasStat = (label, field) =>
      eventually(async () => {
        const { overview } = await cluster.top(2);
        assertNear(await tab.stat(label), overview[field], label);
      });

    await tab.go("");
    await hasStat("Records in", "in_records_per_second");
    await hasStat("Records out", "out_records_per_second");
    await hasStat("Produce p99", "produce_p99_seconds");
    await hasStat("Stored", "stored_bytes");
    await tab.go("latency");
    await hasStat("Produce p99", "produce_p99_seconds");
    await hasStat("Fetch p99", "fetch_p99_seconds");
    await tab.go("clients?filter=checkout");
    await eventually(async () => {
      const client = (await cluster.top(2)).clients.rows.find((it) => it.client_id === "checkout");
      const [row] = await tab.rows("main", "User", "Connections", "Requests", "Bytes in");
      assert.deepEqual(row.slice(0, 2), [client.user, String(client.connections)]);
      assertNear(row[2], client.requests_per_second, "Requests");
      assertNear(row[3], client.in_bytes_per_second, "Bytes in");
    });
  },

  async "latency has stages that add up, the flush time and the slowest requests"({ tab }) {
    await tab.go("latency");

    await eventually(async () => {
      const stages = new Map(await tab.rows(card("Produce"), "Stage", "Share"));
      const sum = [...stages.values()].reduce((all, share) => all + parseInt(share), 0);
      // Each share is rounded.
      assert.ok(Math.abs(sum - 100) <= stages.size / 2, `${sum}%`);
      assert.match(stages.get("Replicas"), NONZERO);
      assert.match(await tab.stat("Flush time"), NONZERO);
    });
    await tab.shows(/(Produce|Fetch)\s+\S/, `${card("Slowest requests of the last minute")} tbody`);
  },

  async "the cluster has the moves of cluster status, and their waits"({ cluster, tab }) {
    const throttle = "leader.replication.throttled.rate";
    await cluster.command("topic replicate ledger --replicas 2");
    await cluster.command("cluster status --wait 60s");
    await cluster.command(`config set --all-brokers ${throttle}=0`);
    await cluster.command("topic replicate ledger --replicas 3");

    await tab.go("cluster");

    await tab.shows(/node \d to catch up/, card("Moves"));
    await tab.shows(/Balancing[^]*Moving 1 partition · [\d.]+ KiB to copy[^]*B of [\d.]+ KiB/);
    await tab.showsRows(card("Moves"), ["Topic", "Partition", "To node", "Waits for"], async () => {
      const { moves } = await cluster.command("cluster status");
      return moves.map((it) => [it.topic, it.partition, nodeOf(it.adding[0]), it.waits_for]);
    });
    await cluster.command(`config unset --all-brokers ${throttle}`);
    await cluster.command("cluster status --wait 60s");
  },
};
