// Logins, permissions, the security page and the read-only console.

"use strict";

const assert = require("node:assert/strict");
const { card, eventually } = require("./tab.js");

const ACL_COLUMNS = ["Principal", "Permission", "Operation", "Resource"];
const SECRETS = /orders?[- ]\d|ledger|entry-|stopped|checkout|<img|127\.0\.0\.1/;

module.exports = {
  async "a wrong password is refused, and a user without rights sees nothing"(world) {
    await world.cluster.addUser("nobody");
    const tab = (world.nobody = await world.openTab(2));
    tab.expectedFailure = /status of 401/;
    await tab.logIn("nobody", "wrong");
    await tab.shows(/password/i, "[role=alert]");
    tab.expectedFailure = null;

    await tab.logIn("nobody", world.cluster.passwords.get("nobody"));

    await tab.shows(/0 topics · 0 partitions · 0 groups[^]*No topics to show[^]*No groups to show/);
    assert.doesNotMatch(await tab.text(), SECRETS);
    const views = { topics: "No topics to show", groups: "No groups to show" };
    for (const page of ["cluster", "clients", "clients/checkout", "latency", "security"])
      views[page] = "No permission";
    for (const [page, expected] of Object.entries(views)) {
      await tab.go(page);
      await tab.shows(expected);
      assert.doesNotMatch(await tab.text(), SECRETS);
    }
    tab.expectedFailure = /status of 403/;
    for (const page of ["topics/ledger", "topics/ledger/messages", "groups/stopped", "mirror"]) {
      await tab.go(page);
      await tab.shows("No permission");
      assert.equal(await tab.page.locator("table, .stat, .chart").count(), 0);
    }
  },

  async "the security page has the denials, the certificates and the users"({ cluster, tab }) {
    await tab.go("security");

    await tab.shows(/nobody\s+Describe\s+Topic ledger/, card("Recent denials"));
    await tab.showsRows(card("Certificates"), ["Node"], [1, 2, 3]);
    await tab.shows(/7(29|30) d/, card("Certificates"));
    await tab.press("n");
    await tab.enter("Name", "alice");
    await tab.enter("Password", "the password of alice\n");
    await tab.showsRows(card("Users"), ["User"], ["adminYou", "alice", "nobody"]);
    const users = (await cluster.command("user list")).map((it) => it.user);
    assert.deepEqual(users.sort(), ["admin", "alice", "nobody"]);
  },

  async "an ACL that is added shows a topic to its user, and can be removed"(world) {
    const { cluster, tab, nobody } = world;
    await Promise.all([tab.go("security"), nobody.go("topics")]);

    await tab.page.getByRole("button", { name: "Add ACL" }).click();
    await tab.enter("User", "nobody");
    await tab.enter("Resource", "notes\n");

    await tab.showsRows(card("ACLs"), ACL_COLUMNS, [
      ["User:nobody", "Allow", "Read", "Topic notes"],
    ]);
    const listed = (await cluster.command("acl list")).map((it) => [
      it.principal,
      it.operation,
      it.name,
    ]);
    assert.deepEqual(listed, [["User:nobody", "Read", "notes"]]);
    await nobody.showsRows("main", ["Topic"], ["notes"]);
    await tab.page.getByRole("button", { name: /Remove the ACL/ }).click();
    await tab.tabTo("Remove");
    await tab.press("Enter");
    await tab.shows("No ACLs", card("ACLs"));
    assert.deepEqual(await cluster.command("acl list"), []);
  },

  async "logging out ends the session, and an ended one leads back to the login"({ nobody }) {
    const token = await nobody.page.evaluate(() => localStorage.getItem("thalweg.token"));
    nobody.expectedFailure = /status of 401/;

    await nobody.page.getByRole("button", { name: "Log out" }).click();
    await nobody.shows("Log in as a user");
    await nobody.page.evaluate((it) => localStorage.setItem("thalweg.token", it), token);
    await nobody.page.reload();

    await nobody.shows("Your session has ended");
  },

  async "a read-only console offers no change, but previews a reset"({ tabs: [, , tab] }) {
    await tab.shows("Read-only", "aside");
    const changes = {
      topics: "Create topic",
      "topics/notes/messages": "Produce",
      security: "Add user",
    };
    for (const [page, name] of Object.entries(changes)) {
      await tab.go(page);
      assert.ok(await tab.page.getByRole("button", { name }).isDisabled(), name);
      await tab.press("n");
      assert.ok(await tab.page.locator("dialog").isHidden(), name);
    }

    await tab.go("groups/stopped");
    await tab.shows("Reset offsets");
    await tab.press("r", "Control+Enter");

    await tab.showsRows("dialog", ["New"], [0]);
    assert.equal(await tab.text("dialog .primary"), "Preview");
  },

  async "a topic is created, and a second of its name is refused"({ cluster, tab }) {
    const create = async () => {
      await tab.go("topics");
      await tab.press("n");
      await tab.enter("Name", "created");
      await tab.enter("Partitions", "2\n");
    };
    // Other nodes learn of the topic a moment later.
    tab.expectedFailure = /status of 40[049]/;

    await create();
    await tab.shows(/Topics \/ created\s+2 partitions · 3 replicas/);
    await create();

    await tab.shows(/exists/, "dialog [role=alert]");
    await eventually(async () =>
      assert.ok((await cluster.command("topic list")).includes("created")),
    );
  },
};
