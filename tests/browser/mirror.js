// The page of the mirror, which copies from one more broker to the three nodes.

"use strict";

const assert = require("node:assert/strict");
const { execFileSync } = require("node:child_process");
const { card, eventually } = require("./tab.js");
const { MARKUP } = require("./workload.js");

const COLUMNS = ["Topic", "State", "Lag in offsets"];
const TOPICS = card("Topics");

module.exports = {
  async "the mirror's page shows a lag only while it is known, and a stopped topic first"(world) {
    const { cluster, tab } = world;
    await tab.go("mirror");
    await tab.shows(/No mirrored topics[^]*thalweg mirror check/);
    const address = await cluster.startSource();
    const server = ["--bootstrap-server", address];
    const onSource = (line, ...more) => cluster.run(...line.split(" "), ...more, ...server);
    await eventually(() => onSource("topic create parcels --partitions 2"));
    await onSource("topic create returns --partitions 1");
    execFileSync(cluster.thalweg, ["produce", "parcels", ...server], { input: "a\nb\nc\n" });
    await onSource("group reset-offsets --topic parcels --to-latest --execute", `${MARKUP}2`);

    const mirror = cluster.startMirror(address);
    const copying = (name) => [name, "Copying", 0];
    await tab.showsRows(TOPICS, COLUMNS, ["parcels", "returns"].map(copying));
    await tab.showsRows(card("Groups"), ["Group", "State"], [[`${MARKUP}2`, "Copied"]]);
    assert.equal(await tab.stat("Lag"), "0");

    await tab.page.route("**/api/v1/mirror*", (it) => it.fulfill({ status: 503 }));
    await tab.showsRows(TOPICS, ["Lag in offsets"], ["Unknown", "Unknown"]);
    assert.equal(await tab.page.locator("main .badge.good").count(), 0);
    await tab.page.unrouteAll();

    await onSource("topic delete returns");
    await tab.shows(/returns\s+Source deleted\s+Unknown/, TOPICS);
    await onSource("topic create returns --partitions 1");
    const stopped = ["returns", "Stopped", "Unknown"];
    await tab.showsRows(TOPICS, COLUMNS, [stopped, copying("parcels")]);
    await tab.shows("1 topic stopped", "main [role=alert]");
    await tab.shows("deleted and created again", TOPICS);
    assert.equal(await tab.stat("Lag"), "Unknown");

    mirror.kill("SIGTERM");
    await tab.showsRows(TOPICS, COLUMNS, [stopped, ["parcels", "Not running", "Unknown"]]);
    await tab.shows("No mirror reports on 1 topic");
    await cluster.kill("source");
  },

  async "a copy's page says that it is one, and offers no change that breaks it"({ tab }) {
    const count = (name) => tab.page.getByRole("button", { name }).count();

    await tab.go("topics/parcels");

    await tab.shows(/Mirroring\. Producers are refused[^]*mirror\.state/);
    const labels = ["Add partitions", "Empty topic", "Edit mirror.state", "Delete topic"];
    assert.deepEqual(await Promise.all(labels.map(count)), [0, 0, 0, 1]);
    await tab.go("topics/_thalweg_mirror");
    await tab.shows("The mirror's state");
    assert.equal(await count("Delete topic"), 0);
  },
};
