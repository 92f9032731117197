// What holds on every page: the keyboard, refreshes, themes, narrow windows and outages.

"use strict";

const assert = require("node:assert/strict");
const axe = require("axe-core");
const { card, eventually } = require("./tab.js");
const { MARKUP } = require("./workload.js");

/** Every page, and an element that it has once it is complete. */
const PAGES = [
  ["", ".plot"],
  ["cluster", ".gauge"],
  ["cluster/1/configs", "td"],
  ["topics", "td"],
  ["topics/orders", ".plot"],
  ["topics/ledger/messages?partition=0&from=offset:115", "td"],
  ["groups", "td"],
  [`groups/${encodeURIComponent(MARKUP)}`, ".plot"],
  ["clients", "td"],
  [`clients/${encodeURIComponent(MARKUP)}`, ".stat"],
  ["latency", ".plot"],
  ["mirror", "td"],
  ["security", "td"],
];

/** Returns what axe finds against WCAG 2.1 AA. */
function violations(tab) {
  return tab.page.evaluate(async () => {
    const runOnly = ["wcag2a", "wcag2aa", "wcag21a", "wcag21aa"];
    const { violations } = await window.axe.run({
      runOnly,
      resultTypes: ["violations"],
      preload: false,
    });
    return violations.map((it) => `${it.id}: ${it.nodes[0].target} ${it.nodes[0].failureSummary}`);
  });
}

module.exports = {
  async "shortcuts go to each page, show their help and change the theme"({ tab }) {
    const background = () =>
      tab.page.evaluate(() => getComputedStyle(document.body).backgroundColor);
    await tab.go("topics");
    const keys = {
      c: "Cluster",
      t: "Topics",
      g: "Groups",
      i: "Clients",
      l: "Latency",
      m: "Mirror",
      s: "Security",
      o: "Overview",
    };
    for (const [key, title] of Object.entries(keys)) {
      await tab.press("g", key);
      await tab.shows(title, "h1");
    }

    await tab.press("?");
    await tab.shows("Keyboard shortcuts", "dialog");
    await tab.press("Escape");
    const light = await background();
    await tab.press("d");
    assert.notEqual(await background(), light);
    await tab.press("d");
    assert.equal(await background(), light);
  },

  async "a refresh keeps the focus, the selection and the scroll position"({ tab }) {
    const state = () =>
      tab.page.evaluate(() => [
        document.activeElement.textContent,
        String(getSelection()),
        scrollY,
      ]);
    await tab.go("topics/orders?defaults=true");
    await tab.shows(/checkout[^]*cleanup.policy/);
    await tab.shows(/\d\/s/, card("Partitions"));
    await tab.page.getByRole("button", { name: "Records in" }).press("Enter");
    await tab.page
      .getByText("cleanup.policy", { exact: true })
      .evaluate((it) => getSelection().selectAllChildren(it));
    const [before, rows] = [await state(), await tab.text(card("Partitions"))];

    await eventually(async () => assert.notEqual(await tab.text(card("Partitions")), rows));

    assert.deepEqual(await state(), before);
    assert.deepEqual(before.slice(0, 2), ["Records in", "cleanup.policy"]);
    assert.ok(before[2] > 0);
  },

  async "every page is accessible in both themes, and fits a narrow window"({
    tabs: [light, dark],
  }) {
    await dark.page.emulateMedia({ colorScheme: "dark" });
    await dark.page.setViewportSize({ width: 380, height: 700 });
    const check = async (tab) => {
      await tab.page.evaluate(axe.source);
      for (const [page, element] of PAGES) {
        await tab.go(page);
        await tab.page.locator(element).first().waitFor({ state: "attached" });

        assert.deepEqual(await violations(tab), [], page);
        const fits = () => document.documentElement.scrollWidth <= innerWidth;
        assert.ok(await tab.page.evaluate(fits), `${page} is wider than the window`);
        assert.equal(await tab.page.locator("main img").count(), 0, `${page} has parsed markup`);
      }
    };
    await Promise.all([light, dark].map(check));
  },

  async "a demotion is one finding, which explains the missing replicas"({ cluster, tab }) {
    await tab.go("cluster");

    await cluster.print("cluster demote 3");

    await tab.shows(/Node 3 is demoted[^]*goes on copying[^]*outside the ISR of \d+ partitions/);
    await tab.shows(/Demoted[^]*In sync\s+\d+ of \d+/, card("Node 3"));
    await tab.shows("copying, outside the ISR");
    await eventually(async () => assert.doesNotMatch(await tab.text(), /lack a replica in sync:/));
    await cluster.print("cluster promote 3");
    await cluster.command("cluster status --wait 80s");
  },

  async "a killed node is down on the map, and its own console says so"({
    cluster,
    nobody,
    tabs: [tab, lost],
  }) {
    await Promise.all([tab.go("cluster"), lost.go("topics")]);
    await lost.shows("ledger");
    // Both tabs of node 2 go on polling, and even an idle one asks for its session.
    for (const each of [lost, nobody]) each.expectedFailure = /net::ERR_/;

    await cluster.kill(2);

    await lost.shows(/Node 2 does not respond[^]*ledger/);
    await tab.page.getByRole("img", { name: "Node 1: Up, Node 2: Down, Node 3: Up" }).waitFor();
    await tab.shows(/These figures are \d.* old[^]*Leader of\s+0\s/, card("Node 2"));
    await tab.shows(/Do not stop[^]*To node 2\s+Link down/, card("Node 1"));
    await tab.go("");
    await tab.shows("Node 2 sends no figures, so the rates below do not include it.");
    await tab.go("groups");
    await tab.shows("A node sends no figures, so some groups may be missing.");
    await tab.go("");
    await eventually(async () => {
      const { problems } = await cluster.command("cluster status");
      const shown = (await tab.text()).toLowerCase();
      assert.ok(problems.length > 0 && shown.includes("needs attention"));
      for (const problem of problems)
        assert.ok(shown.includes(problem.toLowerCase()), `${problem}: ${shown}`);
    });
  },
};
