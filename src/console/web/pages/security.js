// Users, ACLs, recent denials and certificates.

import { call, session } from "../api.js";
import { openForm } from "../dialog.js";
import { h } from "../dom.js";
import { clock, duration, printable } from "../format.js";
import { load } from "../poll.js";
import { filterBox, listing, localTable, table } from "../table.js";
import {
  badge,
  card,
  changeButton,
  empty,
  field,
  input,
  loaded,
  muted,
  name,
  notice,
  pageHeader,
  select,
} from "../widgets.js";

const CERTIFICATE_WARNING_SECONDS = 14 * 86400;
const OPERATIONS =
  "Read Write Describe Create Delete Alter DescribeConfigs AlterConfigs " +
  "ClusterAction IdempotentWrite All";

/** @param {string} names */
const choices = (names) => names.split(" ").map((it) => [it, it]);

/** @type {Column<Routes["users"]["rows"][number]>[]} */
const USER_COLUMNS = [
  {
    label: "User",
    sort: "name",
    cell: (it) => [name(it.name), it.name === session.user && badge("You", "info")],
  },
  { label: "Mechanisms", kind: "optional", cell: (it) => muted(it.mechanisms.join(", ")) },
  {
    label: "Action",
    kind: "number",
    cell: (it) =>
      it.name !== session.user && removeButton(`the user ${it.name}`, "users", { name: it.name }),
  },
];

/** @type {Column<Acl>[]} */
const ACL_COLUMNS = [
  { label: "Principal", sort: "principal", cell: (it) => name(it.principal) },
  {
    label: "Permission",
    sort: "permission",
    cell: (it) => badge(it.permission, /deny/i.test(it.permission) ? "bad" : "good"),
  },
  { label: "Operation", sort: "operation", cell: (it) => it.operation },
  {
    label: "Resource",
    sort: "resource",
    cell: (it) => [
      muted(`${it.resource_type} `),
      name(it.resource),
      /prefixed/i.test(it.pattern_type) && badge("Prefix"),
    ],
  },
  { label: "Host", sort: "host", kind: "optional", cell: (it) => name(it.host) },
  {
    label: "Action",
    kind: "number",
    cell: (it) =>
      removeButton(
        `the ACL "${it.permission} ${it.principal} ${it.operation} on ${it.resource}"`,
        "acls",
        it,
      ),
  },
];

/** @type {Column<Denial>[]} */
const DENIAL_COLUMNS = [
  { label: "Time", cell: (it) => clock(it.at_ms) },
  { label: "User", cell: (it) => name(it.user) },
  { label: "Operation", cell: (it) => it.operation },
  { label: "Resource", cell: (it) => [muted(`${it.resource_type} `), name(it.resource)] },
  { label: "Host", kind: "optional", cell: (it) => it.host },
  { label: "Node", kind: "number optional", cell: (it) => it.node },
];

/** @type {Column<Certificate>[]} */
const CERTIFICATE_COLUMNS = [
  { label: "Node", cell: (it) => it.node },
  { label: "Listener", cell: (it) => it.listener },
  {
    label: "Expires in",
    kind: "number",
    cell({ remaining_seconds: seconds }) {
      if (seconds <= 0) return badge("Expired", "bad");
      return seconds < CERTIFICATE_WARNING_SECONDS
        ? badge(duration(seconds), "warn")
        : duration(seconds);
    },
  },
];

/** @type {Page} */
export const securityPage = () => () => {
  const security = load("security");
  const certificates = loaded(security, ({ certificates: rows }) =>
    rows.length === 0
      ? empty("No certificates", "No listener uses TLS.")
      : table(CERTIFICATE_COLUMNS, rows, (it) => `${it.node} ${it.listener}`),
  );
  const denials = loaded(security, ({ denials: rows }) =>
    rows.length === 0
      ? empty("No recent denials", "Requests that an ACL refuses appear here.")
      : localTable(
          DENIAL_COLUMNS,
          rows,
          (it) => JSON.stringify(it),
          listing("at_ms", "desc", "denial_"),
        ),
  );
  return [
    pageHeader("Security", "Who may log in, what they may do, and what was refused"),
    !session.login_required &&
      notice(
        "info",
        h("b", {}, "This console needs no login."),
        h("p", {}, h("code", {}, "thalweg secure init"), " sets up TLS, passwords and ACLs."),
      ),
    h("div.columns", {}, users(), card("Certificates", certificates)),
    acls(),
    card("Recent denials", denials),
  ];
};

function users() {
  const body = loaded(load("users"), ({ rows }) =>
    rows.length === 0
      ? empty("No users", "Add one here, or:", "thalweg user add alice")
      : localTable(USER_COLUMNS, rows, (it) => it.name, listing("name", "asc", "user_")),
  );
  return card("Users", body, changeButton("Add user", openAddUser, { "aria-keyshortcuts": "n" }));
}

function acls() {
  const state = listing("principal");
  const resource = load("acls");
  const body = loaded(resource, ({ is_enabled: isEnabled, rows }) => {
    if (!isEnabled)
      return empty("ACLs are off", "Without an authorizer, every client may do everything.");
    if (rows.length === 0) {
      return empty(
        "No ACLs",
        "Add one here, or:",
        "thalweg acl grant --user alice --producer --topic orders",
      );
    }
    const filter = state.query.filter.toLowerCase();
    const matches = rows.filter((it) => Object.values(it).join(" ").toLowerCase().includes(filter));
    if (matches.length === 0) return empty("No ACL matches", "Try a shorter filter.");
    return localTable(ACL_COLUMNS, matches, (it) => JSON.stringify(it), state);
  });
  const tools = [filterBox("Filter ACLs", state), changeButton("Add ACL", openAddAcl)];
  return card("ACLs", body, resource.data?.is_enabled && tools);
}

/** @param {string} what @param {string} path @param {object} body */
function removeButton(what, path, body) {
  const text = printable(what);
  const confirm = () =>
    openForm({
      title: "Remove",
      verb: "Remove",
      isDestructive: true,
      body: () => h("p", {}, `Remove ${text}? This takes effect at once.`),
      action: () => call("DELETE", path, { body }).then(() => `Removed ${text}`),
    });
  return changeButton("Remove", confirm, { class: "small", "aria-label": `Remove ${text}` });
}

function openAddUser() {
  const password = { type: "password", autocomplete: "new-password", required: true };
  openForm({
    title: "Add a user",
    verb: "Save",
    body: () => [
      field("Name", input("name", { required: true }), "An existing user gets the new password."),
      field("Password", input("password", password)),
    ],
    async action(fields) {
      await call("POST", "users", { body: { name: fields("name"), password: fields("password") } });
      return `Saved the user ${fields("name")}`;
    },
  });
}

function openAddAcl() {
  let isCluster = false;
  openForm({
    title: "Add an ACL",
    verb: "Add",
    onChange: (fields) => (isCluster = fields("type") === "Cluster"),
    body: () => [
      h(
        "div.fields",
        {},
        field("User", input("user", { required: true, placeholder: "A name, or * for all" })),
        field("Permission", select("permission", choices("Allow Deny"))),
        field("Operation", select("operation", choices(OPERATIONS))),
      ),
      h(
        "div.fields",
        {},
        field("Resource type", select("type", choices("Topic Group TransactionalId Cluster"))),
        !isCluster && [
          field(
            "Resource",
            input("resource", { required: true, placeholder: "A name, or * for all" }),
          ),
          field(
            "Match",
            select("pattern", [
              ["Literal", "The whole name"],
              ["Prefixed", "A prefix"],
            ]),
          ),
        ],
      ),
      field("Host", input("host", { required: true, value: "*" }), "An IP address, or * for all."),
    ],
    async action(fields) {
      /** @type {Acl} */
      const body = {
        principal: `User:${fields("user").replace(/^User:/, "")}`,
        host: fields("host"),
        operation: fields("operation"),
        permission: fields("permission"),
        resource_type: fields("type"),
        pattern_type: fields("pattern") || "Literal",
        resource: fields("resource") || "kafka-cluster",
      };
      await call("POST", "acls", { body });
      return "Added the ACL";
    },
  });
}
