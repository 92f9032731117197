// Unusual input, names and states get a page that is right, in the user's words.

"use strict";

const assert = require("node:assert/strict");
const { card, eventually } = require("./tab.js");
const { MARKUP } = require("./workload.js");

const LONG_NAME = "n".repeat(240);
const PHONE = { width: 380, height: 700 };
const TWINS = { name: "twins", partitions: 28 };

const button = (tab, name, within = "main") =>
  tab.page.locator(within).getByRole("button", { name, exact: true });

/** Starts two members with one client id. */
function startTwins(workload) {
  const { name } = TWINS;
  const start = async () => {
    const consumer = workload.client(name).consumer({ groupId: name, heartbeatInterval: 500 });
    await consumer.connect();
    await consumer.subscribe({ topic: name });
    await consumer.run({ eachBatch: async () => {} });
  };
  return Promise.all([start(), start()]);
}

/** Runs `check` in a window of another size. */
async function inWindow(tab, size, check) {
  const before = tab.page.viewportSize();
  await tab.page.setViewportSize(size);
  await check();
  await tab.page.setViewportSize(before);
}

module.exports = {
  async "a tail resumes in a topic that was created again"(world) {
    const { cluster, workload, tab } = world;
    const create = async (value) => {
      await cluster.command("topic create again --partitions 1");
      await eventually(() => workload.send("again", [{ value }]));
    };
    await cluster.command(`topic create ${TWINS.name} --partitions ${TWINS.partitions}`);
    // They join while the next tests run.
    world.twins = startTwins(workload);
    await create("old");
    tab.expectedFailure = /status of 40[04]/;
    await tab.go("topics/again/messages?tail=true");
    await tab.showsRows("main", ["Value"], ["old"]);
    await button(tab, "Pause").click();
    await cluster.command("topic delete again");
    await create("new");

    await button(tab, "Resume").click();

    await tab.showsRows("main", ["Value"], ["new"]);
    await tab.shows("Tailing", ".status");
    await tab.go("topics/again");
    await tab.shows(/\s1 offset\s/, ".stats >> nth=0");
  },

  async "a local time needs no leading zeros, and a start after the end says so"({ tab }) {
    const start = async (time) => {
      await tab.page.getByLabel("Local time").fill(time);
      await tab.press("Enter");
    };
    tab.expectedFailure = /status of 400/;
    await tab.go("topics/ledger/messages?from=time:-1m");

    await start("tomorrow");
    await tab.shows("(local time, if no zone is given)");
    await start("2099-1-3 9:00");

    await tab.shows("No records from this start on");
    assert.match(decodeURIComponent(tab.page.url()), /time:2099-01-03 09:00 \+00:00/);
  },

  async "a filter ignores spaces, and a long name leaves room for figures"({ cluster, tab }) {
    await cluster.command(`topic create ${LONG_NAME} --partitions 1`);
    await tab.go("topics");

    await tab.page.getByLabel("Filter topics").pressSequentially("nnn ");

    await tab.showsRows("main", ["Topic"], [LONG_NAME]);
    assert.equal(await tab.page.getByLabel("Filter topics").inputValue(), "nnn ");
    const fits = (it) => it.scrollWidth <= it.clientWidth;
    for (const size of [PHONE, { width: 1200, height: 800 }]) {
      await inWindow(tab, size, async () =>
        assert.ok(await tab.page.locator("main .scroll").evaluate(fits), `${size.width} px`),
      );
    }
  },

  async "a topic offers no change that it refuses, and asks about an empty policy"(world) {
    const { cluster, tab } = world;
    await cluster.command("topic create state --partitions 1 --config cleanup.policy=compact");
    tab.expectedFailure = /status of 404/;
    await tab.go("topics/state");
    assert.ok(await button(tab, "Empty topic").isDisabled());

    await button(tab, "Edit cleanup.policy").click();
    await tab.page.getByLabel("Value", { exact: true }).fill("");
    await tab.press("Enter");

    await tab.shows("no record is ever deleted or compacted", "dialog [role=alert]");
    await tab.shows(/cleanup.policy\s+compact/, card("Configs"));
    await tab.page.getByLabel("Confirm").fill("state");
    await tab.press("Enter");
    await tab.shows(/cleanup.policy\s+–/, card("Configs"));
    await tab.go("topics/__consumer_offsets/messages");
    await tab.page.locator(".record").first().click();
    await tab.shows("Link to this record");
    assert.equal(await tab.page.getByRole("button", { name: /^Produce/ }).count(), 0);
  },

  async "a group with members can preview a reset, but not apply it"({ tab }) {
    await tab.go(`groups/${encodeURIComponent(MARKUP)}`);
    await button(tab, "Reset offsets").click();

    await button(tab, "Preview", "dialog").click();

    await tab.shows(/Stop the group's consumers first[^]*repeats/, "dialog");
    assert.equal(await tab.page.locator("dialog .next").count(), 0);
    await tab.page.getByLabel("Move to").selectOption("Time");
    await inWindow(tab, PHONE, async () => {
      const { width } = await tab.page.getByLabel("Local time").boundingBox();
      assert.ok(width > 250, `the time has ${width} px`);
    });
    tab.expectedFailure = /status of 400/;
    const send = async (name) => {
      const body = { name, to: "earliest", execute: true };
      const { call } = await import("/api.js");
      return call("POST", "group/reset", { body }).catch((error) => error.message);
    };
    assert.match(await tab.page.evaluate(send, MARKUP), /the group has members; stop them first$/);
  },

  async "statuses sort by their severity"({ tab }) {
    await tab.go("groups");

    await button(tab, "Status").click();

    await eventually(async () => {
      const statuses = (await tab.rows("main", "Status")).flat();
      assert.deepEqual([statuses[0], statuses.at(-1)], ["Stalled", "OK"]);
    });
  },

  async "a starting node does not deny that there are topics"({ tab }) {
    const isList = (url) => url.pathname.endsWith("/topics");
    const json = { total: 0, rows: [], is_starting: true };
    await tab.page.route(isList, (route) => route.fulfill({ json }));

    await tab.go("topics");

    await tab.shows("The node is starting");
    assert.doesNotMatch(await tab.text(), /No topics|0 topics/);
    await tab.page.unroute(isList);
  },

  async "members with one client id differ, and list their partitions in order"(world) {
    const { cluster, tab } = world;
    await world.twins;
    await tab.go(`groups/${TWINS.name}`);

    await eventually(async () => {
      const { members } = await cluster.command("group describe", TWINS.name);
      const shown = (await tab.rows(card("Members"), "Member id")).flat();
      assert.deepEqual(shown.sort(), members.map((it) => it.member).sort());
      assert.equal(await tab.page.getByText("and 2 more").count(), 2);
    });
    await tab.shows(/twins on 127.0.0.1\s+twins-\S+/, card("Offsets"));
    const row = `${card("Members")} tr:has-text("twins 0,")`;
    await tab.page.locator(row).getByText("and 2 more").click();
    await tab.shows(/twins 0, 2, 4, .* 20, 22\s+and 2 more\s+twins 24, 26/, row);
    await tab.picture("members");
  },
};
