// The modal dialog, and forms that send a request.

import { toApiError } from "./api.js";
import { find, h, patch, redraw } from "./dom.js";
import { refresh } from "./poll.js";
import { button, notice, toast } from "./widgets.js";

const dialog = /** @type {HTMLDialogElement} */ (find("dialog"));

/** @type {(() => Child) | undefined} */
let content;

dialog.addEventListener("close", () => {
  // The event is late, so another dialog may have opened since.
  if (!dialog.open) content = undefined;
  redraw();
});

/** Closing the dialog returns the focus. @param {string} title @param {() => Child} body */
export function openDialog(title, body) {
  content = () => [h("h2", { id: "dialog-title" }, title), body()];
  patch(dialog, []);
  drawDialog();
  dialog.showModal();
}

export const closeDialog = () => dialog.close();
export const isDialogOpen = () => dialog.open;
export const drawDialog = () => patch(dialog, content?.());

/** @typedef {(name: string) => string} Fields */

/** Returns the values of a form. @param {Event} event @returns {Fields} */
export function fieldsOf(event) {
  const data = new FormData(/** @type {HTMLFormElement} */ (event.currentTarget));
  return (name) => String(data.get(name) ?? "");
}

/**
 * Returns the state of a form: it runs one action at a time, and keeps its error.
 * @param {(fields: Fields) => Promise<unknown>} action
 */
export function submission(action) {
  const state = {
    isBusy: false,
    error: "",
    // A message may begin with a name, so its first letter stays as it is.
    problem: () => state.error && notice("bad", h("b", {}, "Error: "), state.error),
    /** @param {Event} event */
    async onsubmit(event) {
      event.preventDefault();
      if (state.isBusy) return;
      Object.assign(state, { isBusy: true, error: "" });
      await action(fieldsOf(event)).catch((error) => (state.error = toApiError(error).message));
      state.isBusy = false;
      redraw();
    },
  };
  return state;
}

/**
 * Opens a form. If its action returns a confirmation, the dialog closes.
 * @param {object} form
 * @param {string} form.title
 * @param {() => Child} form.body
 * @param {string | (() => string)} form.verb The label of the submit button.
 * @param {(fields: Fields) => Promise<string | undefined>} form.action
 * @param {boolean | (() => boolean)} [form.isDestructive]
 * @param {(fields: Fields) => void} [form.onChange]
 */
export function openForm({ title, body, verb, action, isDestructive, onChange }) {
  const state = submission(async (fields) => {
    const opened = content;
    const confirmation = await action(fields);
    if (!confirmation) return;
    if (content === opened) closeDialog();
    toast(confirmation);
    refresh();
  });
  const props = {
    onsubmit: state.onsubmit,
    oninput: (/** @type {Event} */ event) => onChange?.(fieldsOf(event)),
    onkeydown(/** @type {KeyboardEvent} */ event) {
      // A key that is held down must not confirm the next step too.
      if (event.key === "Enter" && event.repeat && !(event.target instanceof HTMLTextAreaElement))
        event.preventDefault();
      if (event.key !== "Enter" || event.repeat || !(event.ctrlKey || event.metaKey)) return;
      event.preventDefault();
      /** @type {HTMLFormElement} */ (event.currentTarget).requestSubmit();
    },
  };
  openDialog(title, () => {
    const isDanger = typeof isDestructive === "function" ? isDestructive() : isDestructive;
    const look = { class: isDanger ? "danger" : "primary", "aria-disabled": state.isBusy };
    const submit = h(
      "button",
      { key: "submit", ...look },
      typeof verb === "string" ? verb : verb(),
    );
    const footer = h("footer", {}, button("Cancel", closeDialog), submit);
    return h("form", props, body(), state.problem(), footer);
  });
}
