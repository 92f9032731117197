// The address of a view: `#/SECTION/NAME/TAB?QUERY`. It holds all that a shared link needs.

import { queryString } from "./api.js";
import { redraw } from "./dom.js";

export const route = { section: "", name: "", tab: "", query: new URLSearchParams() };

/** Reads `route` from the address bar. */
export function readRoute() {
  const [path, ...query] = location.hash.replace(/^#\/?/, "").split("?");
  const [section, name = "", tab = ""] = path.split("/");
  try {
    Object.assign(route, { section, name: decodeURIComponent(name), tab });
  } catch {
    Object.assign(route, { section: "invalid", name: "", tab: "" });
  }
  route.query = new URLSearchParams(query.join("?"));
}

/** @param {string} name */
export const parameter = (name) => route.query.get(name) ?? "";

/** Changes the query, without leaving the page or adding to the history. @param {Query} changes */
export function setQuery(changes) {
  const query = queryString({ ...Object.fromEntries(route.query), ...changes });
  history.replaceState(null, "", href(route.section, route.name, route.tab) + query);
  readRoute();
  redraw();
}

/** Returns the address of a view. @param {string} section */
export function href(section, name = "", tab = "") {
  return `#/${[section, encodeURIComponent(name), tab].filter(Boolean).join("/")}`;
}
