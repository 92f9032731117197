// The findings about clients and topics that make a pipeline slow.

import { queryString, session } from "../api.js";
import { h } from "../dom.js";
import { printable } from "../format.js";
import { load } from "../poll.js";
import { href } from "../route.js";
import { link, more, muted, name, notice } from "../widgets.js";

const SHOWN_MAX = 5;

/** Links to a client's page. @param {Pick<Finding, "client_id" | "user" | "host">} client */
export function clientLink({ client_id: id, user, host }) {
  const address = href("clients", id ?? "") + queryString({ user, host });
  return h("a", { href: address }, id ? name(id) : muted("No client id"));
}

/** Returns the findings of the whole cluster, if the user may see clients. */
export const allFindings = () =>
  (session.may_describe_cluster && load("clients", { limit: 0 }, "all").data?.findings) || [];

/** @param {Finding} it */
function line(it) {
  const subjects = [
    it.client_id !== null && ["Client ", clientLink(it)],
    it.group !== null && ["Group ", link("groups", it.group)],
    it.topic !== null && ["Topic ", link("topics", it.topic)],
  ].filter(Boolean);
  const heading = subjects.map((subject, index) => [index > 0 && " · ", subject]);
  return h("p", {}, h("b", {}, heading, ": "), printable(it.message));
}

/** Shows each finding once, although several lists may have it. @param {Finding[]} findings */
export function findingsNotice(findings) {
  const identity = (/** @type {Finding} */ it) =>
    JSON.stringify([it.kind, it.user, it.client_id, it.host, it.topic, it.member_id]);
  const lines = [...new Map(findings.map((it) => [identity(it), line(it)])).values()];
  const rest = more(lines.splice(SHOWN_MAX), (it) => it);
  return lines.length > 0 && h("div.findings", {}, notice("warn", lines, rest));
}
