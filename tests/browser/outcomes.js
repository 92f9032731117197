// An action does what the page has shown, although the topic changes meanwhile, and says so if not.

"use strict";

const assert = require("node:assert/strict");
const { readFileSync } = require("node:fs");
const { LEDGER_RECORDS } = require("./workload.js");

const TOPIC = "moving";

const button = (tab, name, within = "dialog") =>
  tab.page.locator(within).getByRole("button", { name, exact: true }).first();

const write = (workload, count, value) => workload.send(TOPIC, Array(count).fill({ value }));

/** Submits the dialog of an export, and returns the file's name and offsets. */
async function download(tab) {
  const event = tab.page.waitForEvent("download");
  await button(tab, "Download").click();
  const file = await event;
  const text = readFileSync(await file.path(), "utf8");
  const lines = text.split("\n").filter(Boolean);
  return [file.suggestedFilename(), lines.map((it) => Number(JSON.parse(it).offset))];
}

module.exports = {
  async "a reset commits its preview, and asks for another if the group has moved"(world) {
    const { cluster, workload, tab } = world;
    const reset = (to) => cluster.command(`group reset-offsets idle --topic ${TOPIC} ${to}`);
    const committed = async () =>
      (await cluster.command("group describe idle")).offsets[0].committed;
    await cluster.command(`topic create ${TOPIC} --partitions 1`);
    await write(workload, 10, "early");
    await reset("--to-earliest --execute");
    await tab.go("groups/idle");
    await button(tab, "Reset offsets", "main").click();
    await tab.page.getByLabel("Move to").selectOption("Latest offset");

    // Neither a second click nor a second Enter applies the preview.
    await button(tab, "Preview").dblclick();
    for (const key of ["Enter", "Control+Enter"]) {
      await button(tab, "Reset 1 partition").waitFor();
      await tab.press(key);
    }
    await tab.showsRows("dialog", ["Current", "New"], [[0, 10]]);
    await tab.picture("reset");
    assert.equal(await committed(), 0);

    tab.expectedFailure = /status of 409/;
    await reset("--to-offset 4 --execute");
    await button(tab, "Reset 1 partition").click();
    await tab.shows("has changed from 0 to 4; preview the reset again", "dialog");
    await button(tab, "Preview").click();
    await tab.showsRows("dialog", ["Current", "New"], [[4, 10]]);
    await write(workload, 5, "late");
    await button(tab, "Reset 1 partition").click();

    await tab.shows("Reset the offsets of 1 partition", "#toast");
    assert.equal(await committed(), 10);
  },

  async "an export has the rows of a tail, which uses a typed search"({ workload, tab }) {
    await tab.go(`topics/${TOPIC}/messages`);
    await tab.page.getByLabel("Search for").fill("needle");
    await button(tab, "Tail", "main").click();
    await tab.shows("Tailing", ".status");
    for (let round = 0; round < 3; round++) {
      await write(workload, 1, "needle");
      await write(workload, 1199, "hay");
    }
    await tab.showsRows("main", ["Offset"], ["2,415", "1,215", 15]);
    await button(tab, "Pause", "main").click();

    await button(tab, "Export", "main").click();
    await write(workload, 1, "needle that is not shown");

    assert.deepEqual(await download(tab), [`${TOPIC}.ndjson`, [15, 1215, 2415]]);
    await button(tab, "Resume", "main").click();
    await write(workload, 300, "needle");
    await tab.shows(/304 found in[^]*Showing/, ".status");
  },

  async "a search counts each record once, and a cut export says what it lacks"({ tab }) {
    await tab.go("topics/ledger/messages");
    await tab.page.getByLabel("Search for").fill("entry");

    await button(tab, "Export", "main").click();
    await tab.page.locator("select[name=scope]").selectOption("more");
    await tab.page.getByLabel("At most").fill("100");
    const [name, offsets] = await download(tab);

    assert.equal(name, "ledger-lacks-up-to-20-records-incomplete.ndjson");
    assert.deepEqual([offsets.length, offsets[0]], [100, LEDGER_RECORDS - 1]);
    await tab.shows("The file was saved, but it lacks up to 20 records.", "dialog");
    await tab.picture("export");
    await tab.press("Escape");
    for (const count of [50, 100]) {
      await tab.shows(`${count} found in ${count} records`, ".status");
      await button(tab, "Continue", "main").click();
    }
    await tab.shows(`${LEDGER_RECORDS} found in ${LEDGER_RECORDS} records`, ".status");
  },

  async "the copy of a cut value says so"({ workload, tab }) {
    const [{ baseOffset }] = await write(workload, 1, "x".repeat(100 << 10));
    await tab.page.context().grantPermissions(["clipboard-write"]);
    await tab.go(`topics/${TOPIC}/messages?partition=0&from=offset:${baseOffset}`);

    await button(tab, "Copy", ".details").click();

    await tab.shows("Copied only the start shown, of 100 KiB", "#toast");
  },

  async "a write cannot be cancelled, and without a response may have been made"({ tab }) {
    const isWrite = (url) => url.pathname.endsWith("/records") && url.search === "";
    let intercept;
    const intercepted = new Promise((resolve) => (intercept = resolve));
    await tab.page.route(isWrite, (route) => intercept(route));
    tab.expectedFailure = /net::ERR_TIMED_OUT/;
    await tab.go(`topics/${TOPIC}/messages`);
    await button(tab, "Produce", "main").click();
    await tab.page.locator("dialog textarea[name=value]").fill("unanswered");

    await button(tab, "Produce").click();
    const route = await intercepted;
    await route.fetch();
    assert.ok(await button(tab, "Cancel").isDisabled());
    await tab.press("Escape");
    await route.abort("timedout");

    await tab.shows(/Outcome unknown[^]*may have been made/, "dialog [role=alert]");
    await tab.shows("unanswered", "tbody");
    await tab.picture("unknown");
    await button(tab, "Cancel").click();
    await tab.page.unroute(isWrite);
  },
};
