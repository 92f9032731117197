// Keyboard shortcuts, their help, and the dialog that jumps to a topic or group.

import { stored } from "./api.js";
import { closeDialog, isDialogOpen, openDialog } from "./dialog.js";
import { h } from "./dom.js";
import { load } from "./poll.js";
import { href } from "./route.js";
import { button, input, muted, name, valueOf } from "./widgets.js";

/** @typedef {{section: string, label: string, key: string}} Destination */

const SEQUENCE_MS = 1500;
const HELP = [
  ["Ctrl K", "Jump to a topic or group"],
  ["/", "Filter or search"],
  ["j k", "Next or previous row"],
  ["n", "New topic, record or user"],
  ["m", "Messages of this topic"],
  ["l", "Start or pause the tail"],
  ["r", "Reset this group's offsets"],
  ["p", "Pause or resume updates"],
  ["d", "Dark or light theme"],
  ["?", "This help"],
];

/**
 * Handles keys. A control declares its key with `aria-keyshortcuts`.
 * @param {Destination[]} destinations The pages that `g` and a second key go to.
 */
export function listenForKeys(destinations) {
  let sequenceEndMs = 0;
  document.addEventListener("keydown", (event) => {
    if (isDialogOpen() || event.altKey) return;
    const hasModifier = event.ctrlKey || event.metaKey;
    const target = /** @type {HTMLElement} */ (event.target);
    if (target.matches("input:not([type=checkbox]), select, textarea") && !hasModifier) {
      if (event.key === "Escape") target.closest("main")?.focus({ preventScroll: true });
      return;
    }
    if (!hasModifier && stored.get("shortcuts") === "off") return;
    const key = hasModifier ? `Control+${event.key}` : event.key;
    const destination =
      event.timeStamp < sequenceEndMs && destinations.find((it) => it.key === key);
    sequenceEndMs = key === "g" && !destination ? event.timeStamp + SEQUENCE_MS : 0;
    const control = document.querySelector(`[aria-keyshortcuts="${CSS.escape(key)}"]`);
    if (destination) location.hash = href(destination.section);
    else if (key === "j" || key === "k") step("main tbody tr", key === "j" ? 1 : -1);
    else if (control instanceof HTMLInputElement) control.select();
    else if (control instanceof HTMLElement) control.click();
    else return;
    if (control instanceof HTMLInputElement) control.focus();
    event.preventDefault();
  });
}

/** Focuses the first control of the next row. @param {string} selector @param {number} by */
function step(selector, by) {
  const controls = "a, button, input";
  const rows = [...document.querySelectorAll(selector)].filter((it) => it.querySelector(controls));
  const at = rows.findIndex((row) => row.contains(document.activeElement));
  const control = rows[Math.max(0, at + by)]?.querySelector(controls);
  if (control instanceof HTMLElement) control.focus();
}

/** @param {Destination[]} destinations */
export function openHelp(destinations) {
  const list = (/** @type {string[][]} */ rows) =>
    h(
      "dl",
      {},
      rows.map(([keys, text]) => [
        h(
          "dt",
          {},
          keys.split(" ").map((key) => h("kbd", {}, key)),
        ),
        h("dd", {}, text),
      ]),
    );
  openDialog("Keyboard shortcuts", () => {
    const checked = stored.get("shortcuts") !== "off";
    const onchange = () => stored.set("shortcuts", checked ? "off" : "");
    const box = input("shortcuts", { type: "checkbox", checked, onchange });
    const pages = destinations.map((it) => [`g ${it.key}`, it.label]);
    return [
      h("div.shortcuts", {}, list(pages), list(HELP)),
      h(
        "footer",
        {},
        h("label.check", {}, box, "Use single-key shortcuts"),
        button("Close", closeDialog, { autofocus: true }),
      ),
    ];
  });
}

export function openJump() {
  let filter = "";
  let isEntered = false;
  const onkeydown = (/** @type {KeyboardEvent} */ event) => {
    const by = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (by) event.preventDefault();
    if (by) step("dialog li", by);
    isEntered = event.key === "Enter" && event.target instanceof HTMLInputElement;
  };
  const oninput = (/** @type {Event} */ event) => (filter = valueOf(event).trim());
  openDialog("Jump to", () => {
    const found = /** @type {const} */ (["topics", "groups"]).flatMap((section) => {
      const rows = load(section, { filter, sort: "name", limit: 6 }, "jump").data?.rows ?? [];
      // The rows of the previous filter remain until the response arrives.
      const matches = rows.filter((it) => it.name.toLowerCase().includes(filter.toLowerCase()));
      return matches.map((it) => ({ section, text: it.name, to: href(section, it.name) }));
    });
    if (isEntered && found.length > 0) {
      isEntered = false;
      location.hash = found[0].to;
      closeDialog();
    }
    const box = input("jump", { "aria-label": "Name", placeholder: "Topic or group", oninput });
    const items = found.map(({ section, text, to }) =>
      h(
        "li",
        { key: to },
        h("a", { href: to, onclick: closeDialog }, name(text), muted(section.slice(0, -1))),
      ),
    );
    const none = found.length === 0 && h("li.muted", {}, "No topic or group matches.");
    return h("ul.jump", { onkeydown }, h("li", {}, box), items, none);
  });
}
