// The choice of formats, OTLP, and what a read or a write warns of. These tests have a broker of
// their own, with a registry. SCREENSHOTS names a folder for a picture of each step.

"use strict";

const assert = require("node:assert/strict");
const { once } = require("node:events");
const { readFileSync } = require("node:fs");
const { createServer } = require("node:http");
const { Kafka, Partitioners, logLevel } = require("kafkajs");
const { eventually } = require("./tab.js");

const SAMPLE = { type: "record", name: "ops.Sample", fields: [{ name: "host", type: "string" }] };
const ORDER = "message Order { optional int64 id = 1; } message Refund { optional int64 of = 1; }";

/** Encodes a short length-delimited field of Protobuf. */
function field(number, ...parts) {
  const content = Buffer.concat(parts.map((it) => Buffer.from(it)));
  assert.ok(content.length < 128);
  return Buffer.concat([Buffer.from([(number << 3) | 2, content.length]), content]);
}

function gauge(host, value) {
  const point = Buffer.alloc(9, 0x21);
  point.writeDoubleLE(value, 1);
  const resource = field(1, field(1, field(1, "host.name"), field(2, field(1, host))));
  return field(1, resource, field(2, field(2, field(1, "cpu"), field(5, field(1, point)))));
}

let own;

async function start({ cluster, openTab }) {
  const registry = createServer((request, response) => {
    const isKnown = request.url.includes("samples-value");
    response.statusCode = isKnown ? 200 : 404;
    const body = isKnown ? { schema: JSON.stringify(SAMPLE) } : { error_code: 40401 };
    response.end(JSON.stringify(body));
  });
  await once(registry.listen(0, "127.0.0.1"), "listening");
  const url = `http://127.0.0.1:${registry.address().port}`;
  const { address, node } = await cluster.startWithRegistry(url);
  for (const topic of ["metrics", "orders", "samples", "held"]) {
    const words = ["topic", "create", topic, "--partitions", "1", "--bootstrap-server", address];
    await eventually(() => cluster.run(...words));
  }
  const retry = { retries: 20, maxRetryTime: 1000 };
  const kafka = new Kafka({ brokers: [address], retry, logLevel: logLevel.NOTHING });
  const connect = async (options) => {
    const createPartitioner = Partitioners.DefaultPartitioner;
    const producer = kafka.producer({ createPartitioner, ...options });
    await producer.connect();
    return producer;
  };
  const producer = await connect();
  const send = (topic, ...messages) => producer.send({ topic, messages });
  return { tab: await openTab(node), send, connect };
}

const click = (tab, name, within = "main") =>
  tab.page.locator(within).getByRole("button", { name, exact: true }).first().click();

async function submit(tab, label, text) {
  await tab.page.getByLabel(label).fill(text);
  await tab.press("Enter");
}

async function choose(tab, label, option) {
  await tab.page.getByLabel(label).selectOption(option);
  await click(tab, "Show");
}

module.exports = {
  async "OTLP is guessed, searched by data point, and exported as it is shown"(world) {
    const { tab, send } = (own = await start(world));
    const both = (one, other) => Buffer.concat([gauge("web-01", one), gauge("web-07", other)]);
    await send("metrics", { value: both(0.9, 0.1) }, { value: both(0.2, 0.93) });
    await tab.go("topics/metrics/messages?by=field&columns=host.name,value");
    await tab.shows('otlp_metrics (a guess) {"name":"cpu","value":0.2', "tbody");

    await submit(tab, "Search for", "host.name = web-07 and value > 0.8");
    await tab.showsRows("main", ["Offset", "host.name", "value"], [[1, "web-07", 0.93]]);
    await click(tab, "1");
    await tab.shows(/First matching item[^]*Guessed as otlp_metrics/, ".details");
    await tab.picture("otlp");
    await choose(tab, "Value format", "OTLP metrics");
    await tab.shows(/0\.93\s+\{"name"/, "tbody");

    await click(tab, "Export");
    await tab.page.locator("dialog").getByLabel("Format").selectOption("CSV");
    const download = tab.page.waitForEvent("download");
    await click(tab, "Download", "dialog");
    const csv = readFileSync(await (await download).path(), "utf8");
    assert.match(csv, /^[^\n]*,"host.name","value"\r\n0,1,[^\n]*,otlp_metrics,"web-07",0.93\r\n$/);

    tab.expectedFailure = /status of 400/;
    await submit(tab, "Search for", "value > 80 ms");
    await tab.shows("a number is compared with a number");
    await tab.picture("refusal");
  },

  async "a file, field numbers and a number type decode what is binary at first"() {
    const { tab, send } = own;
    const key = Buffer.alloc(8);
    key.writeDoubleBE(21.5);
    await send("orders", { key, value: Buffer.from([8, 7]) });
    const file = (text) => ({ name: "a.proto", mimeType: "text/plain", buffer: Buffer.from(text) });
    tab.expectedFailure = /status of 400/;
    await tab.go("topics/orders/messages?by=field&search=id=7");
    await tab.shows("1 record, such as offset 0 of partition 0: it is binary; choose its format");
    await tab.picture("undecoded");

    await choose(tab, "Value format", ".proto or .avsc file");
    await tab.shows("Choose the schema file of the values");
    await tab.page.getByLabel("Value schema").setInputFiles(file("message Order {"));
    await click(tab, "Show");
    await tab.shows("expected a name at the end");
    await tab.page.getByLabel("Value schema").setInputFiles(file(ORDER));
    await click(tab, "Show");
    await tab.shows("name the message of the records: 'Order', 'Refund'");
    await submit(tab, "Value message", "Order");
    await tab.shows(/int64 \(a guess\)\s+Order \{"id":7\}/, "tbody");
    await choose(tab, "Key format", "Double");
    await tab.showsRows("main", ["Key"], ["21.5"]);
    await tab.picture("file");

    await tab.page.getByLabel("Search for").fill("#1 = 7");
    await choose(tab, "Value format", "Protobuf by numbers");
    await tab.shows('protobuf_raw (a guess) {"#1":7}', "tbody");
  },

  async "a subject decodes records without an id, and Produce warns of its schema"() {
    const { tab, send } = own;
    await send("samples", { value: "\u0002a" });
    await tab.go("topics/samples/messages");
    await choose(tab, "Value format", "Registry subject");
    await tab.shows('Sample {"host":"a"}', "tbody");

    tab.expectedFailure = /status of 409/;
    await click(tab, "Produce");
    await tab.shows("Records of this topic have a schema", "dialog");
    await tab.page.locator("dialog textarea[name=value]").fill("plain");
    for (let clicks = 0; clicks < 2; clicks++) {
      await tab.page.locator("dialog footer button").last().click();
      await tab.shows("The topic has a schema in the subject samples-value", "dialog");
    }
    await tab.picture("produce");
    await click(tab, "Produce anyway", "dialog");

    await tab.showsRows("main", ["Offset"], [1, 0]);
    await tab.shows("Not decoded: 1 record, such as offset 1");
  },

  async "records behind an open transaction are counted, and a link shows them"() {
    const { tab, send, connect } = own;
    const options = { transactionalId: "job", transactionTimeout: 600_000 };
    const transaction = await (await connect(options)).transaction();
    await transaction.send({ topic: "held", messages: [{ value: "open" }] });
    await send("held", { value: "plain" });

    await tab.go("topics/held/messages");

    await tab.shows(/2 offsets wait behind an open transaction[^]*No committed records here yet/);
    await tab.picture("transaction");
    await tab.page.getByRole("link", { name: "Show uncommitted records" }).click();
    await tab.showsRows("main", ["Value"], ["plain", "open"]);
  },
};
