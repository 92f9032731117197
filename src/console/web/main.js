// The frame around the pages: navigation, theme, login and the state of the connection.

import { logOut, session, stored } from "./api.js";
import { closeDialog, drawDialog } from "./dialog.js";
import { find, h, onRedraw, patch, redraw } from "./dom.js";
import { clientPage } from "./pages/client.js";
import { clientsPage } from "./pages/clients.js";
import { clusterPage } from "./pages/cluster.js";
import { nodeConfigsPage } from "./pages/configs.js";
import { groupPage } from "./pages/group.js";
import { groupsPage } from "./pages/groups.js";
import { latencyPage } from "./pages/latency.js";
import { loginPage } from "./pages/login.js";
import { messagesPage } from "./pages/messages.js";
import { mirrorPage } from "./pages/mirror.js";
import { overviewPage } from "./pages/overview.js";
import { securityPage } from "./pages/security.js";
import { topicPage } from "./pages/topic.js";
import { topicsPage } from "./pages/topics.js";
import { dropPage, dropUnused, isUnreachable, load, polling } from "./poll.js";
import { href, readRoute, route } from "./route.js";
import { listenForKeys, openHelp, openJump } from "./shortcuts.js";
import { badge, button, clusterForbidden, empty, loaded, name, notice } from "./widgets.js";

const SECTIONS = [
  { section: "", label: "Overview", key: "o", icon: "M2 10h4l2-6 4 12 2-6h4" },
  {
    section: "cluster",
    label: "Cluster",
    key: "c",
    icon: "M8 2h4v4H8zM2 13h4v4H2zM14 13h4v4h-4zM9 6l-4 7M11 6l4 7M6 15h8",
  },
  { section: "topics", label: "Topics", key: "t", icon: "M3 4h14v4H3zM3 12h14v4H3zM12 4v4M8 12v4" },
  {
    section: "groups",
    label: "Groups",
    key: "g",
    icon: "M5 6a3 3 0 1 0 6 0a3 3 0 1 0-6 0M2 17c0-6 12-6 12 0M14 4c2 1 2 4 0 5M16 12q2 1 2 5",
  },
  { section: "clients", label: "Clients", key: "i", icon: "M3 4h14v9H3zM7 17h6M10 13v4" },
  {
    section: "latency",
    label: "Latency",
    key: "l",
    icon: "M3 10a7 7 0 1 0 14 0a7 7 0 1 0-14 0M10 6v4l3 2",
  },
  { section: "mirror", label: "Mirror", key: "m", icon: "M7 7h10v10H7zM13 7V3H3v10h4" },
  {
    section: "security",
    label: "Security",
    key: "s",
    icon: "M10 2l7 3c0 7-2 10-7 13c-5-3-7-6-7-13zM7 10l2 2 4-4",
  },
];
const ICONS = {
  search: "M3 9a6 6 0 1 0 12 0a6 6 0 1 0-12 0M13.5 13.5L17 17",
  theme: "M17 12A7.5 7.5 0 1 1 8 3a6.5 6.5 0 0 0 9 9z",
  keys: "M2 5h16v10H2zM6 12h8M6 8.5h0M10 8.5h0M14 8.5h0",
};
const NEEDS_CLUSTER = ["cluster", "clients", "latency", "security"];

/** @type {Page} */
const missingPage = () => () =>
  empty("No such page", h("a", { href: href("") }, "Go to the overview"));

/** The page on display. `id` changes when it has to start again. */
let current = { id: "", draw: /** @type {() => Child} */ (() => null), end: new AbortController() };
let visits = 0;
/** The response that `session` was last updated from. @type {Session | undefined} */
let appliedSession;

/** @returns {Page} */
function pageOfRoute() {
  const { section, name, tab } = route;
  if (NEEDS_CLUSTER.includes(section) && !session.may_describe_cluster) {
    return () => clusterForbidden;
  }
  const pages = new Map([
    ["", overviewPage],
    ["cluster", clusterPage],
    ["cluster/NAME/configs", nodeConfigsPage],
    ["topics", topicsPage],
    ["topics/NAME/", topicPage],
    ["topics/NAME/messages", messagesPage],
    ["groups", groupsPage],
    ["groups/NAME/", groupPage],
    // The address of a client with an empty id has only its user and its host.
    ["clients", route.query.has("host") ? clientPage : clientsPage],
    ["clients/NAME/", clientPage],
    ["latency", latencyPage],
    ["mirror", mirrorPage],
    ["security", securityPage],
  ]);
  return pages.get(name ? `${section}/NAME/${tab}` : section) ?? missingPage;
}

/** @param {string} path */
const icon = (path) =>
  h("svg.icon", { viewBox: "0 0 20 20", "aria-hidden": true }, h("path", { d: path }));

function toggleTheme() {
  const prefersDark = matchMedia("(prefers-color-scheme: dark)").matches;
  const wasDark = stored.get("theme") ? stored.get("theme") === "dark" : prefersDark;
  // Choosing the system's theme follows the system from then on.
  stored.set("theme", wasDark !== prefersDark ? "" : wasDark ? "light" : "dark");
}

function sidebar() {
  const links = SECTIONS.map((it) => {
    const props = {
      href: href(it.section),
      "aria-current": it.section === route.section && "page",
    };
    return h("a", props, icon(it.icon), it.label);
  });
  /** @param {string} label @param {string} path @param {string} key @param {() => void} action */
  const tool = (label, path, key, action) =>
    button(icon(path), action, { "aria-label": label, title: label, "aria-keyshortcuts": key });
  const [state, tone] = isUnreachable()
    ? ["Offline", "bad"]
    : polling.isPaused
      ? ["Paused", "warn"]
      : ["Live", "good"];
  const pause = button(
    h("span.dot", { class: tone }, state),
    () => (polling.isPaused = !polling.isPaused),
    { class: "live", title: "Pause or resume updates", "aria-keyshortcuts": "p" },
  );
  const jump = { class: "jump-button", "aria-keyshortcuts": "Control+k" };
  return h(
    "aside",
    {},
    h("a.brand", { href: href("") }, h("img", { src: "icon.svg", alt: "" }), "Thalweg"),
    button([icon(ICONS.search), "Jump to", h("kbd", {}, "Ctrl K")], openJump, jump),
    h("nav", { "aria-label": "Pages" }, links),
    h(
      "div.about",
      {},
      session.read_only && badge("Read-only", "warn"),
      session.user &&
        h("div.user", {}, name(session.user), button("Log out", logOut, { class: "small" })),
      h("p.muted", {}, `Node ${session.node} · version ${session.version}`),
    ),
    h(
      "div.tools",
      {},
      pause,
      tool("Dark or light theme", ICONS.theme, "d", toggleTheme),
      tool("Keyboard shortcuts", ICONS.keys, "?", () => openHelp(SECTIONS)),
    ),
  );
}

/** Starts the page of the route, unless it is running. Returns whether it started. */
function startPage(needsLogin = false) {
  const id = JSON.stringify([visits, needsLogin, session.user, session.may_describe_cluster]);
  if (id === current.id) return false;
  current.end.abort();
  closeDialog();
  dropPage();
  const end = new AbortController();
  current = { id, end, draw: (needsLogin ? loginPage : pageOfRoute())(route.name, end.signal) };
  const label = SECTIONS.find((it) => it.section === route.section)?.label;
  const title = needsLogin ? ["Log in"] : [route.name, label];
  document.title = [...title, "Thalweg"].filter(Boolean).join(" · ");
  return true;
}

function draw() {
  document.documentElement.dataset.theme = stored.get("theme");
  const polled = load("session");
  if (polled.data !== appliedSession) Object.assign(session, (appliedSession = polled.data));
  if (!session.version) {
    patch(
      find("#app"),
      h(
        "main.login",
        {},
        loaded(polled, () => null),
      ),
    );
    return;
  }
  const needsLogin = session.login_required && !session.user;
  const isNew = startPage(needsLogin);
  const page = h("div.page", { key: current.id }, current.draw());
  const outage =
    isUnreachable() &&
    notice(
      "bad",
      h("b", {}, `Node ${session.node} does not respond. `),
      "These are the last figures that it sent. The console keeps trying, and the console of any ",
      "other node shows the same cluster.",
    );
  const skip = button("Skip to the page", () => find("main").focus(), { class: "skip" });
  patch(
    find("#app"),
    needsLogin
      ? h("main.login", {}, page)
      : [skip, sidebar(), h("main", { tabindex: -1 }, outage, page)],
  );
  drawDialog();
  dropUnused();
  if (isNew) {
    scrollTo(0, 0);
    find(needsLogin ? "input" : "main").focus({ preventScroll: true });
  }
}

addEventListener("hashchange", () => {
  readRoute();
  visits++;
  redraw();
});
readRoute();
listenForKeys(SECTIONS);
onRedraw(draw);
redraw();
