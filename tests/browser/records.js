// Searches as people type them, binary records, links to records, and copies of them.

"use strict";

const assert = require("node:assert/strict");
const { eventually } = require("./tab.js");
const { LARGE, LEDGER_RECORDS } = require("./workload.js");

const FRAMED = Buffer.from("000000002a0c7765622d3037ff", "hex");

/** Writes records to `notes`, and returns the first one's offset and address. */
async function note(workload, ...records) {
  const [{ baseOffset }] = await workload.send("notes", records);
  return [Number(baseOffset), `topics/notes/messages?partition=0&from=offset%3A${baseOffset}`];
}

async function submit(tab, label, text) {
  await tab.page.getByLabel(label).fill(text);
  await tab.press("Enter");
}

const click = (tab, name, within = "main") =>
  tab.page.locator(within).getByRole("button", { name, exact: true }).first().click();

module.exports = {
  async "a search begins with the newest records, and continues to older ones"({ tab }) {
    const newest = (length) => Array.from({ length }, (_, index) => LEDGER_RECORDS - 1 - index);
    await tab.go("topics/ledger/messages");

    await submit(tab, "Search for", "ENTRY ");
    await tab.shows(/No record matches\s+The search is case-sensitive/);
    await tab.page.getByLabel("Ignore case").check();
    await click(tab, "Show");
    await tab.showsRows("main", ["Offset"], newest(50));
    await click(tab, "Continue");
    await tab.showsRows("main", ["Offset"], newest(100));

    await tab.page.getByLabel("Search by").selectOption("Key");
    await submit(tab, "Search for", "entry-11");
    await tab.showsRows("main", ["Offset"], [11]);
  },

  async "fields are compared and shown as columns, and a miss is explained"({ workload, tab }) {
    await note(workload, { value: `{"total": ${LARGE}, "customer": {"name": "Zo\\u00eb"}}` });
    const columns = ["customer.name", "total", "tax"];
    await tab.go("topics/notes/messages?by=field");

    await submit(tab, "as columns", columns.join(", "));
    await submit(tab, "Search for", ' .customer.name == "Zoë" ');
    await tab.showsRows("main", columns, [["Zoë", LARGE, "–"]]);
    await submit(tab, "Search for", "totl > 80");
    await tab.shows("No record has the path “totl”");
    await submit(tab, "Search for", "total<80");
    await tab.shows(`Read as: total is less than 80. One record has ${LARGE}.`);
    tab.expectedFailure = /status of 400/;
    await submit(tab, "Search for", "total > 1 or total < 9");
    await tab.shows("join conditions with and");
  },

  async "a time is in the browser's zone, and seconds are refused"({ cluster, workload, openTab }) {
    const tab = await openTab(1, "Asia/Kolkata");
    await tab.logIn("admin", cluster.passwords.get("admin"));
    await tab.shows("Overview");
    await tab.go("topics/ledger/messages?from=time:-1d");
    await tab.shows("50 records, oldest first");

    await submit(tab, "Local time", new Date(workload.ledgerTimeMs(117)).toISOString());
    await tab.showsRows("main", ["Offset"], [117, 118, 119]);
    await submit(tab, "Local time", (await tab.rows("main", "Time"))[1][0]);
    await tab.showsRows("main", ["Offset"], [118, 119]);
    tab.expectedFailure = /status of 400/;
    await submit(tab, "Local time", "1798663505");
    await tab.shows("look like seconds");
  },

  async "a link opens a binary record, with its schema id and a hex view"({ workload, tab }) {
    const key = Buffer.from("0000000000000007", "hex");
    const [, address] = await note(workload, { key, value: FRAMED });

    await tab.go(address);

    await tab.shows(/7 int64 \(a guess\)\s+schema id 42, 13 B/, ".record");
    await tab.shows(/^0000 {2}00 00 00 00 2a 0c 77 .* ff +\.{4}\*\.web-07\.$/, "pre.hex");
    await click(tab, "Base64", '[aria-label="Value as"]');
    await tab.shows(FRAMED.toString("base64"), "pre[aria-label=Value]");
    assert.equal(await tab.page.locator(".details a").getAttribute("href"), `#/${address}`);
    await tab.go("topics/notes/messages?partition=0&from=offset:99999");
    await tab.shows("No record is at offset 99,999");
  },

  async "the commits and members of groups are decoded"({ tab }) {
    const page = "topics/__consumer_offsets/messages?by=field";

    // Both records are the latest of their keys, which compaction keeps.
    await tab.go(`${page}&search=offset=${LARGE}&columns=group,topic`);
    await tab.shows(/far\s+ledger/, "tbody");
    await tab.go(`${page}&search=members[0].assignment[0].topic=orders&columns=group,type`);
    await tab.shows(/<b>\s+classic_group/, "tbody");
  },

  async "a record is produced again byte for byte, or not at all"({ cluster, workload, tab }) {
    const headers = { " a ": ["1\r\n", FRAMED], empty: "" };
    const originals = [
      { key: "\ufeffk\r\n", value: Buffer.alloc(70_000, FRAMED), headers },
      { key: "", value: null },
    ];
    const produceAgain = async (record) => {
      const [offset, address] = await note(workload, record);
      await tab.go(address);
      await click(tab, "Produce again");
      await click(tab, "Produce", "dialog");
      return offset;
    };

    for (const original of originals) {
      const offset = await produceAgain(original);

      await tab.showsRows("main", ["Offset"], [offset, offset + 1]);
      const [first, copy] = await cluster.lines("consume notes --last 2 --until-end");
      assert.deepEqual({ ...copy, offset, timestamp: first.timestamp }, first);
    }
    await produceAgain({ key: "k".repeat(70_000), value: "" });
    await tab.shows("64 KiB", "dialog");
    await tab.press("Escape");
  },

  async "typed headers are trimmed, and a line without = is refused"({ cluster, tab }) {
    await tab.go("topics/notes/messages");
    await click(tab, "Produce");

    await tab.page.getByLabel("Headers").fill("a = b\nsource: console");
    await tab.press("Control+Enter");
    await tab.shows("Line 2 of the headers is not name=value", "dialog");
    await tab.page.getByLabel("Headers").fill("a = b \n \n");
    await tab.press("Control+Enter");

    await eventually(async () => {
      const { headers } = await cluster.command("consume notes --last 1 --until-end");
      assert.deepEqual(headers.map(Object.values), [["a", "b"]]);
    });
  },
};
