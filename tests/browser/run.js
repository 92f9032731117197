// Runs the console's pages in headless Chromium, against three nodes under load.
//
// usage: node run.js THALWEG FOLDER [FILE]
//
// The tests share the cluster and run in order. A failure leaves screenshots in FOLDER. CHROMIUM
// names the browser, if it is not `chromium` on the PATH. FILE has tests to run instead.

"use strict";

const assert = require("node:assert/strict");
const { execFileSync } = require("node:child_process");
const { chromium } = require("playwright-core");
const { Cluster, NODES } = require("./cluster.js");
const { Tab } = require("./tab.js");
const { Workload } = require("./workload.js");

const TESTS = {
  ...require("./figures.js"),
  ...require("./statuses.js").early,
  ...require("./messages.js"),
  ...require("./records.js"),
  ...require("./outcomes.js"),
  ...require("./formats.js"),
  ...require("./access.js"),
  ...require("./statuses.js").late,
  ...require("./pipeline.js").early,
  ...require("./edges.js"),
  ...require("./mirror.js"),
  ...require("./pipeline.js").late,
  ...require("./usability.js"),
};

function launchBrowser() {
  const find = () => execFileSync("sh", ["-c", "command -v chromium"], { encoding: "utf8" }).trim();
  return chromium.launch({
    executablePath: process.env.CHROMIUM ?? find(),
    args: ["--disable-gpu", "--disable-quic"],
  });
}

async function main(thalweg, folder, file) {
  const cluster = new Cluster(thalweg, folder);
  const workload = new Workload(cluster);
  const [browser] = await Promise.all([
    launchBrowser(),
    cluster.start().then(() => workload.start()),
  ]);
  const opened = [];
  const openTab = async (node, zone) => {
    const tab = await Tab.open(browser, cluster.url(node), zone);
    opened.push(tab);
    return tab;
  };
  try {
    const tabs = await Promise.all(NODES.map((node) => openTab(node)));
    for (const tab of tabs) {
      await tab.logIn("admin", cluster.passwords.get("admin"));
      await tab.shows("Overview");
    }
    const world = { cluster, workload, tabs, tab: tabs[0], openTab };
    for (const [name, test] of Object.entries(file ? require(`./${file}`) : TESTS)) {
      const started = Date.now();
      await test(world);
      // This page polls nothing, which also ends the requests that the test expected to fail.
      await Promise.all(opened.map((tab) => tab.go("none")));
      assert.deepEqual(
        opened.flatMap((tab) => tab.problems),
        [],
        name,
      );
      for (const tab of opened) tab.expectedFailure = null;
      console.log(`${((Date.now() - started) / 1000).toFixed(1).padStart(5)} s  ${name}`);
    }
  } catch (error) {
    for (const [index, { page, problems }] of opened.entries()) {
      console.log(`tab ${index}: ${page.url()}`, problems);
      await page.screenshot({ path: `${folder}/tab${index}.png` }).catch(() => {});
    }
    throw error;
  } finally {
    await browser.close();
  }
}

// Exiting stops the nodes and the clients.
for (const signal of ["SIGINT", "SIGTERM"]) {
  process.on(signal, () => {
    console.error(`stopped by ${signal} after ${process.uptime().toFixed(0)} s`);
    process.exit(1);
  });
}
main(...process.argv.slice(2)).then(
  () => process.exit(0),
  (error) => {
    console.error(error);
    process.exit(1);
  },
);
