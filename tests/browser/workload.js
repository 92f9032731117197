// The topics, groups and clients that the pages must show.
//
//   orders   a steady producer, and a consumer whose group and client id are markup
//   ledger   old records; the group `stopped` has read a part, and `far` has a 64-bit offset
//   notes    what the tests of the messages page write

"use strict";

const { readFileSync } = require("node:fs");
const { setTimeout: sleep } = require("node:timers/promises");
const { Kafka, Partitioners, logLevel } = require("kafkajs");

const MARKUP = `<img src=x onerror=alert(1)>"'&amp;/../?#%<b>`;
/** 2^53 + 1, the first integer that a float rounds. */
const LARGE = "9007199254740993";
const LEDGER_RECORDS = 120;
/** The records of `ledger` are this far apart, so that the lag of a wrong one is noticed. */
const SPACING_MS = 20_000;
const STOPPED_AT = 90;
const BATCH = { records: 20, intervalMs: 100 };

class Workload {
  ledgerStartMs = Math.floor(Date.now() / 1000) * 1000 - LEDGER_RECORDS * SPACING_MS;

  constructor(cluster) {
    this.cluster = cluster;
  }

  client(clientId) {
    const { brokers, secrets, passwords } = this.cluster;
    return new Kafka({
      clientId,
      brokers,
      ssl: { ca: readFileSync(`${secrets}/ca.pem`) },
      sasl: { mechanism: "scram-sha-512", username: "admin", password: passwords.get("admin") },
      connectionTimeout: 30_000,
      retry: { retries: 20, maxRetryTime: 1000 },
      logLevel: logLevel.NOTHING,
    });
  }

  async start() {
    for (const [topic, partitions] of Object.entries({ orders: 6, ledger: 1, notes: 1 })) {
      await this.cluster.command(`topic create ${topic} --partitions ${partitions}`);
    }
    this.producer = this.client("checkout").producer({
      createPartitioner: Partitioners.DefaultPartitioner,
    });
    await this.producer.connect();
    const entries = Array.from({ length: LEDGER_RECORDS }, (_, index) => ({
      key: `entry-${index}`,
      value: JSON.stringify({ account: { id: index % 10 } }),
      headers: { parity: index % 2 ? "odd" : "even" },
      timestamp: this.ledgerTimeMs(index),
    }));
    // The group `stopped` is at the start of a batch that spans ten minutes.
    await this.send("ledger", entries.slice(0, STOPPED_AT));
    await this.send("ledger", entries.slice(STOPPED_AT));
    void this.produceOrders();
    await Promise.all([
      this.consume(),
      this.commit("stopped", STOPPED_AT),
      this.commit("far", LARGE),
    ]);
  }

  ledgerTimeMs(offset) {
    return this.ledgerStartMs + offset * SPACING_MS;
  }

  send(topic, messages) {
    return this.producer.send({ topic, messages });
  }

  /** Writes until the process ends. Half of the records go to partition 4, the hottest. */
  async produceOrders() {
    const orders = Array.from({ length: BATCH.records }, (_, index) => ({
      value: "x".repeat(200),
      partition: index % 2 ? 4 : (index / 2) % 6,
    }));
    // Sends fail for a while when a node is killed.
    for (;;) await Promise.allSettled([this.send("orders", orders), sleep(BATCH.intervalMs)]);
  }

  async consume() {
    const consumer = this.client(MARKUP).consumer({ groupId: MARKUP, maxWaitTimeInMs: 500 });
    await consumer.connect();
    await consumer.subscribe({ topic: "orders", fromBeginning: true });
    await consumer.run({ eachBatch: async () => {} });
  }

  /** Commits an offset of `ledger` for a group that has no members afterwards. */
  async commit(groupId, offset) {
    const consumer = this.client(groupId).consumer({ groupId, maxWaitTimeInMs: 100 });
    await consumer.connect();
    await consumer.subscribe({ topic: "ledger" });
    await consumer.run({ autoCommit: false, eachBatch: async () => {} });
    consumer.pause([{ topic: "ledger" }]);
    await consumer.commitOffsets([{ topic: "ledger", partition: 0, offset: String(offset) }]);
    await consumer.disconnect();
  }
}

module.exports = { Workload, MARKUP, LARGE, LEDGER_RECORDS, STOPPED_AT };
