// Requests to the JSON API, and the login.

import { redraw } from "./dom.js";

const TIMEOUT_MS = 40_000;

/** A refused request. `status` is 0 if no response arrived. */
export class ApiError extends Error {
  /** @param {number} status @param {string} message */
  constructor(status, message, code = "") {
    super(message);
    this.status = status;
    this.code = code;
    /** Whether a change may have been made all the same. A busy console has not begun it. */
    this.isUncertain = (status === 0 || status >= 500) && code !== "busy";
  }
}

/** The user and what the console allows. It is replaced by the first response. @type {Session} */
export const session = {
  login_required: false,
  user: null,
  read_only: true,
  version: "",
  node: 0,
  may_describe_cluster: false,
};

/** The browser's storage for this origin. If that is forbidden, values last until a reload. */
export const stored = {
  /** @type {Map<string, string>} */
  fallback: new Map(),
  /** @param {string} name */
  get(name) {
    try {
      return localStorage.getItem(`thalweg.${name}`) ?? "";
    } catch {
      return this.fallback.get(name) ?? "";
    }
  },
  /** @param {string} name @param {string} value */
  set(name, value) {
    try {
      localStorage.setItem(`thalweg.${name}`, value);
    } catch {
      this.fallback.set(name, value);
    }
  },
};

/** Returns `?name=value...` without the empty values. @param {Query} query */
export function queryString(query) {
  const pairs = Object.entries(query).filter(([, value]) => (value ?? "") !== "");
  const encoded = pairs.map(([name, value]) => `${name}=${encodeURIComponent(String(value))}`);
  return encoded.length > 0 ? `?${encoded.join("&")}` : "";
}

/** @param {string} topic */
export const topicPath = (topic) => `topics/${encodeURIComponent(topic)}`;

/** @param {unknown} error */
export const toApiError = (error) =>
  error instanceof ApiError ? error : new ApiError(0, "The node does not respond.");

/**
 * Sends a request, and throws an `ApiError` unless it succeeds.
 * @param {string} method
 * @param {string} path
 * @param {{body?: object, signal?: AbortSignal}} options
 */
export async function send(method, path, { body, signal } = {}) {
  const token = stored.get("token");
  const headers = new Headers();
  if (token) headers.set("Authorization", `Bearer ${token}`);
  if (body) headers.set("Content-Type", "application/json");
  const timeout = AbortSignal.timeout(TIMEOUT_MS);
  const response = await fetch(`api/v1/${path}`, {
    method,
    headers,
    body: body && JSON.stringify(body),
    signal: signal ? AbortSignal.any([signal, timeout]) : timeout,
    cache: "no-store",
  }).catch((error) => Promise.reject(toApiError(error)));
  if (response.ok) return response;
  if (response.status === 401 && token === stored.get("token")) {
    session.user = null;
    redraw();
  }
  const refusal = await response.json().catch(() => null);
  const { message = `HTTP ${response.status}`, code } = refusal?.error ?? {};
  throw new ApiError(response.status, message, code);
}

/**
 * Like `send`, and returns the response's JSON.
 * @template Data
 * @param {Parameters<typeof send>} request
 * @returns {Promise<Data>}
 */
export async function call(...request) {
  const text = await (await send(...request)).text();
  return JSON.parse(text || "null");
}

/** @param {string} user @param {string} password */
export async function logIn(user, password) {
  /** @type {{token: string}} */
  const { token } = await call("POST", "session", { body: { user, password } });
  stored.set("token", token);
  Object.assign(session, await call("GET", "session"));
}

/** Ends the session, and reloads so that no figure of this user remains in memory. */
export async function logOut() {
  await send("DELETE", "session", { body: {} }).catch(() => {});
  stored.set("token", "");
  location.reload();
}
