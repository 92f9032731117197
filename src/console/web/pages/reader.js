// Reads records for the messages page: a browse, a search in steps, or a tail.

import { queryString, send, toApiError, topicPath } from "../api.js";
import { redraw } from "../dom.js";
import { schemaFiles } from "./formats.js";

export const PAGE_RECORDS = 50;
const TAIL_RECORDS_MAX = 200;
const TAIL_INTERVAL_MS = 1000;
/** A search reports its progress this often. It stops at either limit, until told to continue. */
const STEP_MS = 1000;
const SEARCH_MS_MAX = 30_000;
const SEARCH_BYTES_MAX = 2 ** 30;
/** Each step backwards begins with small reads of all partitions, so it gets more time. */
const BACKWARD_STEP_MS = 4000;

export class Reader {
  /** In the order of display. @type {KafkaRecord[]} */
  records = [];
  /** @type {RecordPage | undefined} */
  last;
  /** @type {import("../api.js").ApiError | undefined} */
  error;
  /** The matches so far, of which a tail shows only the newest. */
  matchedRecords = 0;
  scannedRecords = 0;
  scannedBytes = 0;
  undecodedRecords = 0;
  /** @type {RecordPage["first_undecoded"]} */
  firstUndecoded = null;
  /** The offsets that wait behind an open transaction. */
  uncommittedOffsets = 0n;
  /** How the search was read, and what all steps found there. @type {Condition[]} */
  conditions = [];
  skipped = 0n;
  /** Set while requests are being sent. @type {AbortController | undefined} */
  running;
  /** Settles when the current page has been read. @type {Promise<void> | undefined} */
  paging;

  /**
   * @param {string} topic @param {Query} query @param {AbortSignal} pageEnd
   * @param {() => void} onRecreated Called if the topic was deleted and created again.
   */
  constructor(topic, query, pageEnd, onRecreated) {
    this.path = `${topicPath(topic)}/records`;
    this.query = query;
    this.pageEnd = pageEnd;
    this.onRecreated = onRecreated;
    this.isTail = query.tail === true;
    /** Whether it reads the last records forwards, and shows them in reverse. */
    this.isReversed = this.isTail || String(query.from).startsWith("last:");
    this.isBackward = query.order === "desc";
  }

  /** Sends a read with its schemas. @param {Query} query @param {AbortSignal} [signal] */
  async request(query, signal) {
    const body = await schemaFiles();
    const [method, path] = body ? ["POST", `${this.path}/read`] : ["GET", this.path];
    return send(method, path + queryString(query), { body, signal });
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
      await (this.isTail ? this.#tail(signal) : (this.paging = this.#page(signal)));
    } catch (error) {
      if (!signal.aborted) this.error = toApiError(error);
    }
    if (!signal.aborted) this.running = undefined;
    if (!signal.aborted && this.error?.code === "invalid_cursor") this.onRecreated();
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
    const budget = this.isBackward ? BACKWARD_STEP_MS : STEP_MS;
    const query = { ...this.query, cursor: this.last?.cursor, limit, budget_ms: budget };
    /** @type {RecordPage} */
    const page = await (await this.request(query, signal)).json();
    signal.throwIfAborted();
    this.last = page;
    this.matchedRecords += page.matched_records;
    this.scannedRecords += page.scanned_records;
    this.scannedBytes += page.scanned_bytes;
    this.skipped += BigInt(page.skipped);
    this.undecodedRecords += page.undecoded_records;
    this.firstUndecoded ??= page.first_undecoded;
    this.uncommittedOffsets = BigInt(page.offsets_behind_open_transaction);
    this.conditions = page.conditions.map((it, index) => {
      const { sample, refusal, compared_values: compared = 0 } = this.conditions[index] ?? {};
      const found = { sample: sample ?? it.sample, refusal: refusal ?? it.refusal };
      return { ...it, ...found, compared_values: compared + it.compared_values };
    });
    // A later step can find newer records, in a partition that the earlier ones did not finish.
    const mustMerge = this.isBackward && this.records.length > 0;
    this.records = this.isReversed
      ? [...page.records.toReversed(), ...this.records].slice(0, TAIL_RECORDS_MAX)
      : [...this.records, ...page.records];
    if (mustMerge && this.records.some((it) => it.partition !== this.records[0].partition))
      this.records.sort((one, other) => Number(other.timestamp_ms) - Number(one.timestamp_ms));
    redraw();
    return page;
  }
}
