// The messages page and the offset reset, by keyboard.

"use strict";

const assert = require("node:assert/strict");
const { readFileSync } = require("node:fs");
const { setTimeout: sleep } = require("node:timers/promises");
const { card, eventually } = require("./tab.js");
const { LARGE, LEDGER_RECORDS, MARKUP, STOPPED_AT } = require("./workload.js");

const PAGE_RECORDS = 50;
const TAIL_INTERVAL_MS = 1000;

const range = (from, to, step = 1) =>
  Array.from({ length: Math.ceil((to - from) / step) }, (_, index) => from + index * step);

module.exports = {
  async "the newest records are those that consume prints"({ cluster, tab }) {
    const printed = await cluster.lines(`consume ledger --last ${PAGE_RECORDS} --until-end`);
    await tab.go("");

    await tab.press("Control+k");
    await tab.keyboard.type("ledg");
    await tab.press("Enter");
    await tab.shows("Topics / ledger", "h1");
    await tab.press("m");

    const rows = printed.reverse().map((it) => [it.offset, it.key, it.value]);
    await tab.showsRows("main", ["Offset", "Key", "Value"], rows);
  },

  async "browsing starts at an offset or a time, and its link can be shared"({ workload, tab }) {
    await tab.go("topics/ledger/messages");

    await tab.choose("Start at", "Offset");
    await tab.enter("Offset", "115\n");
    await tab.showsRows("main", ["Offset"], range(115, LEDGER_RECORDS));
    await tab.page.reload();
    await tab.showsRows("main", ["Offset"], range(115, LEDGER_RECORDS));

    await tab.choose("Start at", "Time");
    const time = new Date(workload.ledgerTimeMs(110)).toISOString().replace(/(:00)?\.000Z/, "");
    await tab.page.getByLabel("Local time").fill(time);
    await tab.press("Enter");
    await tab.showsRows("main", ["Offset"], range(110, LEDGER_RECORDS));
  },

  async "a search shows its progress, continues, and exports its matches"({ tab }) {
    await tab.go("topics/ledger/messages");

    await tab.choose("Start at", "Oldest");
    await tab.choose("Search by", "Header");
    await tab.enter("Search for", "parity=odd\n");
    await tab.showsRows("main", ["Offset"], range(1, 2 * PAGE_RECORDS, 2));
    await tab.shows(/50 found[^]*8\d% searched/, ".status");
    await tab.tabTo("Continue");
    await tab.press("Enter");
    await tab.showsRows("main", ["Offset"], range(1, LEDGER_RECORDS, 2));
    await tab.shows("Searched to the end", ".status");

    await tab.tabTo("Export", "Shift+Tab");
    const download = tab.page.waitForEvent("download");
    await tab.press("Enter", "Control+Enter");
    const lines = readFileSync(await (await download).path(), "utf8")
      .trim()
      .split("\n");
    assert.deepEqual(
      lines.map((it) => Number(JSON.parse(it).offset)),
      range(1, LEDGER_RECORDS, 2),
    );
  },

  async "a search takes a text, a pattern or a JSON field, and explains a bad one"({ tab }) {
    const searches = [
      ["contains", "entry-11", [11, ...range(110, LEDGER_RECORDS)]],
      ["regex", "y-[1-3]7$", [17, 27, 37]],
      ["field", "account.id=3", range(3, LEDGER_RECORDS, 10)],
    ];
    for (const [kind, text, offsets] of searches) {
      await tab.go(`topics/ledger/messages?by=${kind}`);
      await tab.press("/");
      await tab.keyboard.type(`${text}\n`);
      await tab.showsRows("main", ["Offset"], offsets.toReversed());
    }

    tab.expectedFailure = /status of 400/;
    await tab.go("topics/ledger/messages?by=regex&search=(");
    await tab.shows(/regex/i, ".empty");
  },

  async "a produced record keeps its markup and its 64-bit numbers"({ cluster, tab }) {
    const value = `{"id":${LARGE},"2":[1.10,{}],"1":${JSON.stringify(MARKUP)}}`;
    await tab.go("topics/notes/messages");
    await tab.shows("echo hello | thalweg produce notes");

    await tab.press("n");
    await tab.enter("Key", MARKUP);
    await tab.enter("Value", value);
    await tab.enter("Headers", "<i>=<u>a=b");
    await tab.press("Control+Enter");

    await tab.showsRows("main", ["Offset", "Key", "Value"], [[0, MARKUP, value]]);
    const written = await cluster.command("consume notes --from-beginning --until-end");
    assert.deepEqual([written.key, written.value], [MARKUP, value]);
    await tab.press("j", "Enter");
    const indented = `{\n  "id": ${LARGE},\n  "2": [\n    1.10,\n    {}\n  ],\n  "1": `;
    assert.equal(
      await tab.text("pre[aria-label=Value]"),
      `${indented}${JSON.stringify(MARKUP)}\n}`,
    );
    await tab.shows(/<i>\s+<u>a=b/, ".details");
  },

  async "a paused tail stands still, and then says how many records it skipped"({ workload, tab }) {
    const newest = async () => (await tab.rows("main", "Value"))[0][0];
    await tab.go("topics/notes/messages");
    await tab.press("l");
    await tab.shows("Tailing", ".status");
    await workload.send("notes", [{ value: "live" }]);
    await eventually(async () => assert.equal(await newest(), "live"));

    await tab.press("l");
    await tab.shows("Paused", ".status");
    await workload.send(
      "notes",
      range(0, 300).map((it) => ({ value: `burst ${it}` })),
    );
    await sleep(1.5 * TAIL_INTERVAL_MS);
    assert.equal(await newest(), "live");
    await tab.press("l");

    await tab.shows(`Skipped ${300 - PAGE_RECORDS} records`, ".status");
    // On a busy machine, one poll may run out of time before the newest record.
    await eventually(async () => assert.equal(await newest(), "burst 299"));
    await tab.press("j", "Enter");
    await tab.shows("Paused", ".status");
  },

  async "an offset reset changes nothing before its preview is confirmed"({ cluster, tab }) {
    const committed = async () =>
      (await cluster.command("group describe stopped")).offsets[0].committed;
    await tab.go("groups/stopped");
    await tab.shows("Reset offsets");

    await tab.press("r", "Control+Enter");
    await tab.showsRows("dialog", ["Current", "New"], [[STOPPED_AT, 0]]);
    // An edit discards the preview, so the next Enter must not apply anything either.
    await tab.choose("Move to", "Shift by");
    await tab.enter("Records", "-7\n");
    await tab.showsRows("dialog", ["New", "Effect"], [[STOPPED_AT - 7, "repeats 7"]]);
    assert.equal(await committed(), STOPPED_AT);
    await tab.tabTo("Reset 1 partition");
    await tab.press("Enter");

    await tab.showsRows(card("Offsets"), ["Committed"], [STOPPED_AT - 7]);
    assert.equal(await committed(), STOPPED_AT - 7);
  },
};
