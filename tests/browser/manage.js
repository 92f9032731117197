// Each change that the pages offer, checked with Apache Kafka's Admin client. CLASSPATH must have
// that client and tests/clients/java/Observer.java.

"use strict";

const assert = require("node:assert/strict");
const { spawn } = require("node:child_process");
const { createInterface } = require("node:readline");
const { card, eventually } = require("./tab.js");
const { MARKUP } = require("./workload.js");

const TOPIC = "fast.metrics";
const GROUP = "etl/hourly";
const [TOPIC_PAGE, GROUP_PAGE] = [`topics/${TOPIC}`, `groups/${encodeURIComponent(GROUP)}`];
const ALERT = "dialog [role=alert]";
/** The page, the button and valid input of each change, and the permission that it needs. */
const CHANGES = [
  ["topics", "Create topic", { Name: "refused" }, "Create"],
  [TOPIC_PAGE, "Edit retention.ms", { Value: "1s" }, "AlterConfigs"],
  [TOPIC_PAGE, "Change durability", { Durability: "Relaxed" }, "AlterConfigs"],
  [TOPIC_PAGE, "Add partitions", { "New total": "9" }, "Alter"],
  [TOPIC_PAGE, "Empty topic", { Confirm: TOPIC }, "Delete"],
  [TOPIC_PAGE, "Delete topic", { Confirm: TOPIC }, "Delete"],
  [GROUP_PAGE, "Delete group", { Confirm: GROUP }, "Delete"],
];

class Observer {
  constructor({ brokers, secrets }) {
    const flags = ["-Xmx128m", "-XX:TieredStopAtLevel=1"];
    const words = [...flags, "Observer", brokers.join(), `${secrets}/admin.properties`];
    this.java = spawn("java", words, { stdio: ["pipe", "pipe", "inherit"] });
    this.lines = createInterface(this.java.stdout)[Symbol.asyncIterator]();
    process.on("exit", () => this.java.kill("SIGKILL"));
  }

  async query(line) {
    this.java.stdin.write(`${line}\n`);
    for (;;) {
      const { value, done } = await this.lines.next();
      assert.ok(!done, "Java has exited");
      if (value.startsWith("result ")) return JSON.parse(value.slice("result ".length));
    }
  }

  sees(line, expected) {
    return eventually(async () => assert.deepEqual(await this.query(line), expected, line));
  }

  seesConfig(key, value, source = "DYNAMIC_TOPIC_CONFIG") {
    return this.sees(`topic-config ${TOPIC} ${key}`, [value, source]);
  }
}

const button = (tab, name) => tab.page.locator("main").getByRole("button", { name, exact: true });
const closed = (tab) => tab.page.locator("dialog").waitFor({ state: "hidden" });

/** Fills in fields of the open dialog by their labels, and submits it. */
async function submit(tab, fields = {}) {
  for (const [label, value] of Object.entries(fields)) {
    const control = tab.page.locator(`dialog label > span:text-is("${label}") + *`);
    const isSelect = await control.evaluate((it) => it.tagName === "SELECT");
    await (isSelect ? control.selectOption({ label: value }) : control.fill(value));
  }
  await tab.page.locator("dialog footer button").last().click();
}

async function change(tab, page, name, fields) {
  await tab.go(page);
  await button(tab, name).click();
  await submit(tab, fields);
}

module.exports = {
  async "the form of a new topic explains errors in its own words"({ tab }) {
    tab.expectedFailure = /status of 400/;

    await change(tab, "topics", "Create topic", { Name: TOPIC, "Replication factor": "4" });
    await tab.shows(/ fast\.metrics: .*choose another replication factor$/, ALERT);
    await submit(tab, { "Replication factor": "", "Retention time": "7" });
    await tab.shows("Retention time needs a unit", ALERT);
    await submit(tab, { "Retention time": "1,5h" });
    await tab.shows(/Retention time: .*1h30m/, ALERT);
  },

  async "a topic is created with durability, retention and cleanup policy"(world) {
    const { tab, cluster } = world;
    const kafka = (world.kafka = new Observer(cluster));
    // Other nodes learn of the topic a moment later.
    tab.expectedFailure = /status of 404/;

    await change(tab, "topics", "Create topic", {
      Name: `${TOPIC} `,
      Partitions: "3",
      Durability: "Relaxed",
      "Cleanup policy": "Compact and delete",
      "Retention time": "2 d",
      "Retention size per partition": "1GiB",
    });

    await tab.shows(/3 partitions · 3 replicas\s+Relaxed/);
    await tab.shows(/min.insync.replicas\s+2\s+Start of the broker/, card("Configs"));
    await tab.shows(/retention.ms\s+172800000\s+\(2 d\)\s+Topic/, card("Configs"));
    await kafka.sees(`replica-counts ${TOPIC}`, [3, 3, 3]);
    await kafka.seesConfig("min.insync.replicas", "2", "STATIC_BROKER_CONFIG");
    await kafka.seesConfig("flush.messages", "9223372036854775807");
    await kafka.seesConfig("cleanup.policy", "compact,delete");
    await kafka.seesConfig("retention.ms", "172800000");
    await kafka.seesConfig("retention.bytes", "1073741824");
  },

  async "a longer retention is saved at once, and a shorter one when confirmed"({ tab, kafka }) {
    tab.expectedFailure = /status of 409/;
    await change(tab, TOPIC_PAGE, "Edit retention.ms", { Value: "3d" });
    await tab.shows("(3 d)", card("Configs"));

    await change(tab, TOPIC_PAGE, "Edit a config", { Value: "2h" });
    await tab.shows("can delete records: retention.ms changes from 3 d to 2 h", ALERT);
    // A confirmation does not carry over to another value.
    await submit(tab, { Confirm: TOPIC, Value: "1h" });
    await tab.shows("to 1 h", ALERT);
    await kafka.seesConfig("retention.ms", "259200000");
    await submit(tab, { Confirm: TOPIC });

    await closed(tab);
    await kafka.seesConfig("retention.ms", "3600000");
  },

  async "a config is set and unset, and the durability is changed"({ tab, kafka }) {
    await change(tab, TOPIC_PAGE, "Edit a config", { Config: "max.message.bytes", Value: "2MiB" });
    await kafka.seesConfig("max.message.bytes", "2097152");

    await button(tab, "Edit max.message.bytes").click();
    await tab.page.getByLabel("Use the broker's value").check();
    await submit(tab);
    await kafka.seesConfig("max.message.bytes", "1048588", "DEFAULT_CONFIG");

    await change(tab, TOPIC_PAGE, "Change durability", { Durability: "Flushed" });
    await tab.shows(/3 replicas\s+Flushed/);
    await kafka.seesConfig("flush.messages", "1");
  },

  async "the offset of one partition is reset"({ cluster, workload, tab, kafka }) {
    const records = [0, 1, 1, 2, 2, 2].map((partition, key) => ({ partition, key: String(key) }));
    await workload.send(
      TOPIC,
      records.map((it) => ({ ...it, value: "v" })),
    );
    await cluster.command(`group reset-offsets ${GROUP} --topic ${TOPIC} --to-latest --execute`);

    await change(tab, GROUP_PAGE, "Reset offsets", { Topic: TOPIC, Partitions: "1" });
    await tab.showsRows("dialog", ["Partition", "Current", "New"], [[1, 2, 0]]);
    await tab.page.getByRole("button", { name: "Reset 1 partition" }).click();

    await kafka.sees(`committed ${GROUP}`, [1, 0, 3]);
  },

  async "the configs of another node are shown"({ tab, kafka }) {
    const [directory] = await kafka.query("broker-config 2000 log.dirs");
    await tab.go("cluster");

    await tab.page.locator(card("Node 2")).getByRole("link", { name: "Configs" }).click();
    await tab.page.getByLabel("Filter configs").fill("log.dirs");

    await tab.shows(directory);
    assert.notEqual((await kafka.query("broker-config 1000 log.dirs"))[0], directory);
  },

  async "a user who may only describe is refused each change"({ cluster, openTab, kafka }) {
    await cluster.addUser("viewer");
    const grant = "acl grant --user viewer --operation";
    await cluster.command(`${grant} Describe --topic ${TOPIC} --group ${GROUP} --cluster`);
    await cluster.command(`${grant} DescribeConfigs --topic ${TOPIC}`);
    const tab = await openTab(2);
    tab.expectedFailure = /status of 403/;
    await tab.logIn("viewer", cluster.passwords.get("viewer"));
    await tab.shows("Overview");

    for (const [page, name, fields, operation] of CHANGES) {
      await change(tab, page, name, fields);
      await tab.shows(new RegExp(`viewer lacks an ACL.* needs ${operation} on`), ALERT);
    }
    await change(tab, GROUP_PAGE, "Reset offsets");
    await tab.page.getByRole("button", { name: "Reset 3 partitions" }).click();
    await tab.shows(/: group authorization failed: .* needs Read on the group/, ALERT);
    await tab.go("cluster/1/configs");
    await tab.shows(/No permission[^]*needs DescribeConfigs on the cluster/);

    await kafka.sees("replica-counts refused", "UnknownTopicOrPartitionException");
    await kafka.sees(`replica-counts ${TOPIC}`, [3, 3, 3]);
    await kafka.sees(`start-offset ${TOPIC} 2`, 0);
    await kafka.sees(`committed ${GROUP}`, [1, 0, 3]);
    await kafka.seesConfig("retention.ms", "3600000");
    await kafka.seesConfig("flush.messages", "1");
  },

  async "a read-only console disables each change"({ tabs: [, , tab] }) {
    for (const [page, name] of CHANGES) {
      await tab.go(page);
      assert.ok(await button(tab, name).isDisabled(), name);
    }
  },

  async "partitions are added, and the topic is emptied on every leader"({ tab, kafka }) {
    await change(tab, TOPIC_PAGE, "Add partitions", { "New total": "4" });
    await kafka.sees(`replica-counts ${TOPIC}`, [3, 3, 3, 3]);

    await change(tab, TOPIC_PAGE, "Empty topic", { Confirm: "yes" });
    await tab.shows(`type ${TOPIC} to confirm`, ALERT);
    await kafka.sees(`start-offset ${TOPIC} 2`, 0);
    await submit(tab, { Confirm: TOPIC });

    await closed(tab);
    for (const [partition, end] of [1, 2, 3, 0].entries())
      await kafka.sees(`start-offset ${TOPIC} ${partition}`, end);
  },

  async "a group without members and a topic are deleted"({ tab, kafka }) {
    tab.expectedFailure = /status of 40[04]/;
    await change(tab, `groups/${encodeURIComponent(MARKUP)}`, "Delete group", { Confirm: MARKUP });
    await tab.shows("stop its members first", ALERT);
    await kafka.sees(`has-group ${GROUP}`, true);

    await change(tab, GROUP_PAGE, "Delete group", { Confirm: GROUP });
    await tab.shows(/^Groups$/, "h1");
    await kafka.sees(`has-group ${GROUP}`, false);

    await change(tab, TOPIC_PAGE, "Delete topic", { Confirm: TOPIC });
    await tab.shows(/^Topics$/, "h1");
    await kafka.sees(`replica-counts ${TOPIC}`, "UnknownTopicOrPartitionException");
  },
};
