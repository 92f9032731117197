// The list of groups.

import { session } from "../api.js";
import { sparkline } from "../charts.js";
import { h } from "../dom.js";
import { exact, lagTime, words } from "../format.js";
import { load } from "../poll.js";
import { filterBox, listing, numberColumn, pagedTable } from "../table.js";
import {
  count,
  empty,
  groupStatus,
  link,
  loaded,
  pageHeader,
  partialNotice,
  starting,
  topicLinks,
} from "../widgets.js";

/** @type {Record<string, Column<GroupRow>>} */
export const GROUP_COLUMNS = {
  name: { label: "Group", sort: "name", cell: (it) => link("groups", it.name) },
  status: { label: "Status", sort: "status", cell: groupStatus },
  kind: { label: "Type", sort: "kind", kind: "optional", cell: (it) => words(it.kind) },
  topics: {
    label: "Topics",
    kind: "optional",
    cell: (it) => topicLinks(it.topics.map((lag) => lag.topic)),
  },
  members: numberColumn("Members", "members", exact, "optional"),
  recent: { label: "Recent lag", kind: "optional", cell: (it) => sparkline(it.recent, "second") },
  records: numberColumn("Lag in records", "lag_records", exact),
  seconds: { label: "Lag in time", sort: "lag_seconds", kind: "number", cell: lagTime },
};

/** @type {Page} */
export const groupsPage = () => () => {
  const state = listing("name");
  const groups = load("groups", state.query);
  const body = loaded(groups, (list) => {
    if (list.total > 0)
      return pagedTable(Object.values(GROUP_COLUMNS), list, (it) => it.name, state);
    if (!state.query.filter || list.is_starting) return noGroups(list);
    return empty("No group matches", "Try a shorter filter.");
  });
  const meaning = "Lag in time is the age of the oldest record that a group has not committed";
  const total = count(groups.data, "group");
  return [
    pageHeader("Groups", total && `${total} · ${meaning}`),
    partialNotice(groups.data, "some groups may be missing"),
    h("section.card", {}, h("header", {}, filterBox("Filter groups", state)), body),
  ];
};

/** @param {List<GroupRow>} list */
export function noGroups(list) {
  if (list.is_starting) return starting();
  const line = "thalweg consume orders --group billing";
  return session.login_required
    ? empty("No groups to show", "There are none, or your ACLs hide them. To start one:", line)
    : empty("No groups yet", "A group appears when its first consumer joins:", line);
}
