// Polls the routes that the last drawing used, while the page is visible.

import { call, queryString, toApiError, topicPath } from "./api.js";
import { redraw } from "./dom.js";

/** The routes that go through the Kafka protocol are polled less often than once a second. */
const INTERVALS_MS = new Map([
  ["cluster", 2000],
  ["topic", 2000],
  ["group", 2000],
  ["mirror", 2000],
  ["configs", 5000],
  ["users", 5000],
  ["acls", 5000],
  ["session", 5000],
]);
const TICK_MS = 100;
/** A request that takes longer marks the figures as old, although it may still succeed. */
export const LATE_MS = 8000;

/**
 * @typedef {Resource<unknown> & {
 *   path: string, intervalMs: number, sentMs: number, isUsed: boolean, request?: AbortController
 * }} Poll
 */

/** @type {Map<string, Poll>} */
const polls = new Map();

export const polling = { isPaused: false };

/**
 * Returns the last response of a route, and polls it for as long as each drawing calls this. When
 * the query changes, the old response remains until the new one arrives.
 * @template {keyof Routes} Route
 * @param {Route} route
 * @param {Query} query
 * @param {string} slot Distinguishes several uses of one route on a page.
 */
export function load(route, query = {}, slot = "") {
  const path = pathOf(route, query);
  const intervalMs = INTERVALS_MS.get(route) ?? 1000;
  const fresh = { path: "", intervalMs, sentMs: 0, isUsed: true };
  const poll = polls.get(route + slot) ?? fresh;
  polls.set(route + slot, poll);
  poll.isUsed = true;
  if (poll.path !== path) {
    poll.path = path;
    void request(poll);
  }
  return /** @type {Resource<Routes[Route]>} */ (poll);
}

/** @param {keyof Routes} route @param {Query} query */
function pathOf(route, query) {
  if (route === "topic") return topicPath(String(query.name));
  if (route === "traffic") return `${topicPath(String(query.name))}/traffic`;
  if (route === "configs") return `nodes/${encodeURIComponent(String(query.node))}/configs`;
  return route + queryString(query);
}

/** Stops the polls that were not used since the last call. */
export function dropUnused() {
  for (const [name, poll] of polls) {
    if (!poll.isUsed) {
      poll.request?.abort();
      polls.delete(name);
    }
    poll.isUsed = false;
  }
}

/** Forgets the responses of a page, so that the next one does not show them. */
export function dropPage() {
  for (const [name, poll] of polls) poll.isUsed = name === "session";
  dropUnused();
}

/** Polls everything now, after a change. */
export function refresh() {
  for (const poll of polls.values()) void request(poll);
}

/** Returns whether the node has stopped responding. */
export function isUnreachable() {
  const isLate = (/** @type {Poll} */ poll) =>
    poll.intervalMs === 1000 && poll.request && performance.now() - poll.sentMs > LATE_MS;
  return [...polls.values()].some((poll) => poll.error?.status === 0 || isLate(poll));
}

/** @param {Poll} poll */
async function request(poll) {
  poll.request?.abort();
  const { signal } = (poll.request = new AbortController());
  poll.sentMs = performance.now();
  const late = setTimeout(redraw, LATE_MS + TICK_MS);
  try {
    const data = await call("GET", poll.path, { signal });
    if (signal.aborted) return;
    Object.assign(poll, { data, error: undefined });
  } catch (error) {
    if (signal.aborted) return;
    poll.error = toApiError(error);
    // Old figures help during an outage, but not once they are deleted or forbidden.
    if ([401, 403, 404].includes(poll.error.status)) poll.data = undefined;
  } finally {
    clearTimeout(late);
  }
  poll.request = undefined;
  redraw();
}

setInterval(() => {
  if (document.hidden || polling.isPaused) return;
  for (const poll of polls.values()) {
    const isDue = performance.now() - poll.sentMs >= poll.intervalMs - TICK_MS / 2;
    if (isDue && !poll.request) void request(poll);
  }
}, TICK_MS);
