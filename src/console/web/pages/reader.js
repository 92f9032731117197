// Reads records for the messages page: a browse, a search in steps, or a tail.

import { call, queryString, toApiError, topicPath } from "../api.js";
import { redraw } from "../dom.js";

export const PAGE_RECORDS = 50;
const TAIL_RECORDS_MAX = 200;
const TAIL_INTERVAL_MS = 1000;
/** A search reports its progress this often. It stops at either limit, until told to continue. */
const STEP_MS = 1000;
const SEARCH_MS_MAX = 30_000;
const SEARCH_BYTES_MAX = 2 ** 30;

export class Reader {
  /** In the order of display. @type {KafkaRecord[]} */
  records = [];
  /** @type {RecordPage | undefined} */
  last;
  /** @type {import("../api.js").ApiError | undefined} */
  error;
  scannedRecords = 0;
  scannedBytes = 0;
  skipped = 0n;
  /** Set while requests are being sent. @type {AbortController | undefined} */
  running;

  /** @param {string} topic @param {Query} query @param {AbortSignal} pageEnd */
  constructor(topic, query, pageEnd) {
    this.path = `${topicPath(topic)}/records`;
    this.query = query;
    this.pageEnd = pageEnd;
    this.isTail = query.tail === true;
    this.isNewestFirst = this.isTail || String(query.from).startsWith("last:");
  }

  stop() {
    this.running?.abort();
    this.running = undefined;
  }

  /** Reads on from the cursor: the next page, or a tail until it is stopped. */
  async run() {
    this.stop();
    this.running = new AbortController();
    const signal = AbortSignal.any([this.running.signal, this.pageEnd]);
    this.error = undefined;
    try {
      await (this.isTail ? this.#tail(signal) : this.#page(signal));
    } catch (error) {
      if (!signal.aborted) this.error = toApiError(error);
    }
    if (!signal.aborted) this.running = undefined;
    redraw();
  }

  /** @param {AbortSignal} signal */
  async #page(signal) {
    const endMs = performance.now() + SEARCH_MS_MAX;
    const endBytes = this.scannedBytes + SEARCH_BYTES_MAX;
    let wanted = PAGE_RECORDS;
    while (wanted > 0 && performance.now() < endMs && this.scannedBytes < endBytes) {
      const page = await this.#step(wanted, signal);
      wanted -= page.records.length;
      if (page.is_complete || page.unavailable_partitions.length > 0) return;
    }
  }

  /** @param {AbortSignal} signal */
  async #tail(signal) {
    while (!signal.aborted) {
      try {
        if (!document.hidden) await this.#step(PAGE_RECORDS, signal);
        this.error = undefined;
      } catch (error) {
        // A tail outlasts an election or a restart, but not a refusal.
        if (signal.aborted || ![0, 429, 503].includes(toApiError(error).status)) throw error;
        this.error = toApiError(error);
        redraw();
      }
      await new Promise((resolve) => setTimeout(resolve, TAIL_INTERVAL_MS));
    }
  }

  /** @param {number} limit @param {AbortSignal} signal */
  async #step(limit, signal) {
    const query = { ...this.query, cursor: this.last?.cursor, limit, budget_ms: STEP_MS };
    /** @type {RecordPage} */
    const page = await call("GET", this.path + queryString(query), { signal });
    signal.throwIfAborted();
    this.last = page;
    this.scannedRecords += page.scanned_records;
    this.scannedBytes += page.scanned_bytes;
    this.skipped += BigInt(page.skipped);
    this.records = this.isNewestFirst
      ? [...page.records.toReversed(), ...this.records].slice(0, TAIL_RECORDS_MAX)
      : [...this.records, ...page.records];
    redraw();
    return page;
  }
}
