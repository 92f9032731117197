// The modal dialog, and forms that send a request.

import { toApiError } from "./api.js";
import { find, h, patch, redraw } from "./dom.js";
import { refresh } from "./poll.js";
import { button, notice, toast } from "./widgets.js";

const dialog = /** @type {HTMLDialogElement} */ (find("dialog"));

/** @type {(() => Child) | undefined} */
let content;
let onClose = () => {};
/** Whether the open form has sent a change, which closing it would not withdraw. */
let isChanging = false;

const UNCERTAIN = "The change may have been made. Check before you repeat it.";

function forgetContent() {
  onClose();
  [content, isChanging] = [undefined, false];
}

dialog.addEventListener("close", () => {
  // The event is late, so another dialog may have opened since.
  if (!dialog.open) forgetContent();
  redraw();
});

/** Closing the dialog returns the focus. @param {string} title @param {() => Child} body */
export function openDialog(title, body) {
  forgetContent();
  content = () => [h("h2", { id: "dialog-title" }, title), body()];
  patch(dialog, []);
  drawDialog();
  dialog.showModal();
}

export const closeDialog = () => dialog.close();
export const isDialogOpen = () => dialog.open;
export const drawDialog = () => patch(dialog, content?.());

/** @typedef {(name: string) => string} Fields */
/** @typedef {(fields: Fields, closed: AbortSignal) => Promise<string | undefined>} Action */

/** Returns the values of a form. @param {EventTarget | null} form @returns {Fields} */
export function fieldsOf(form) {
  const data = new FormData(/** @type {HTMLFormElement} */ (form));
  return (name) => String(data.get(name) ?? "");
}

/**
 * Returns the state of a form: it runs one action at a time, and keeps its error.
 * @param {(fields: Fields) => Promise<unknown>} action
 */
export function submission(action) {
  const state = {
    isBusy: false,
    isUncertain: false,
    error: "",
    problem() {
      const title = h("b", {}, state.isUncertain ? "Outcome unknown: " : "Error: ");
      const advice = state.isUncertain && h("p", {}, UNCERTAIN);
      // A message may begin with a name, so its first letter stays as it is.
      return state.error && notice("bad", title, state.error, advice);
    },
    /** @param {() => Promise<unknown>} work */
    async run(work) {
      if (state.isBusy) return;
      Object.assign(state, { isBusy: true, isUncertain: false, error: "" });
      await work().catch((error) => (state.error = toApiError(error).message));
      state.isBusy = false;
      redraw();
    },
    /** @param {Event} event */
    onsubmit(event) {
      event.preventDefault();
      return state.run(() => action(fieldsOf(event.currentTarget)));
    },
  };
  return state;
}

/** @param {KeyboardEvent} event */
function onkeydown(event) {
  if (event.key === "Escape" && isChanging) event.preventDefault();
  // A key that is held down must not confirm the next step too.
  if (event.key === "Enter" && event.repeat && !(event.target instanceof HTMLTextAreaElement))
    event.preventDefault();
  if (event.key !== "Enter" || event.repeat || !(event.ctrlKey || event.metaKey)) return;
  event.preventDefault();
  /** @type {HTMLFormElement} */ (event.currentTarget).requestSubmit();
}

/**
 * Opens a form. If an action returns a confirmation, the dialog closes.
 * @param {object} form
 * @param {string} form.title
 * @param {() => Child} form.body
 * @param {string} form.verb The label of the submit button.
 * @param {Action} form.action
 * @param {boolean} [form.changesNothing] Whether `action` only reads, and so can be cancelled.
 * @param {boolean | (() => boolean)} [form.isDestructive]
 * @param {(fields: Fields) => void} [form.onChange]
 * @param {() => {verb: string, action: Action} | false} [form.next] The step after a preview or a
 *   warning. It gets a button of its own, which no repeated click or Enter reaches.
 */
export function openForm(form) {
  const { isDestructive, onChange } = form;
  const closing = new AbortController();
  /** @param {Action} action @param {Fields} fields @param {boolean} isChange */
  async function perform(action, fields, isChange) {
    isChanging = isChange;
    try {
      const confirmation = await action(fields, closing.signal);
      if (!confirmation) return;
      if (!closing.signal.aborted) closeDialog();
      toast(confirmation);
    } catch (error) {
      const { isUncertain, message } = toApiError(error);
      state.isUncertain = isChange && isUncertain;
      // The browser's Back button closes any dialog.
      if (isChange && closing.signal.aborted) toast(isUncertain ? UNCERTAIN : `Error: ${message}`);
      throw error;
    } finally {
      if (!closing.signal.aborted) isChanging = false;
      if (isChange) refresh();
    }
  }
  const state = submission((fields) => perform(form.action, fields, !form.changesNothing));
  const props = {
    onsubmit: state.onsubmit,
    oninput: (/** @type {Event} */ event) => onChange?.(fieldsOf(event.currentTarget)),
    onkeydown,
  };
  /** @param {{verb: string, action: Action}} next */
  const nextButton = ({ verb, action }) => {
    const onclick = (/** @type {MouseEvent} */ { currentTarget, detail }) => {
      const owner = /** @type {HTMLButtonElement} */ (currentTarget).form;
      if (detail < 2 && owner?.reportValidity())
        void state.run(() => perform(action, fieldsOf(owner), true));
    };
    return button(verb, () => {}, { class: "danger next", onclick, "aria-disabled": state.isBusy });
  };
  openDialog(form.title, () => {
    const isDanger = typeof isDestructive === "function" ? isDestructive() : isDestructive;
    const next = form.next?.();
    const tone = isDanger ? "danger" : "primary";
    const look = { class: !next && tone, "aria-disabled": state.isBusy };
    // The second click of a double click may be meant for what was here before.
    const onclick = (/** @type {MouseEvent} */ event) => event.detail > 1 && event.preventDefault();
    const submit = h("button", { key: "submit", onclick, ...look }, form.verb);
    const cancel = button("Cancel", closeDialog, { "aria-disabled": isChanging });
    const footer = h("footer", {}, next && nextButton(next), cancel, submit);
    return h("form", props, form.body(), state.problem(), footer);
  });
  onClose = () => closing.abort();
}
