// The login form. The address stays as it is, so a shared link opens after the login.

import { logIn, stored } from "../api.js";
import { submission } from "../dialog.js";
import { h } from "../dom.js";
import { refresh } from "../poll.js";
import { field, input, notice } from "../widgets.js";

/** @type {Page} */
export function loginPage() {
  const hasExpired = stored.get("token") !== "";
  const form = submission((fields) => logIn(fields("user"), fields("password")).then(refresh));
  const password = { type: "password", autocomplete: "current-password", required: true };
  return () =>
    h(
      "form.card",
      { onsubmit: form.onsubmit },
      h("h1.brand", {}, h("img", { src: "icon.svg", alt: "" }), "Thalweg"),
      h("p.muted", {}, "Log in as a user of this cluster. You see what its ACLs allow you."),
      form.problem() || (hasExpired && notice("warn", "Your session has ended.")),
      field("User", input("user", { autocomplete: "username", required: true })),
      field("Password", input("password", password)),
      h("button.primary", { "aria-disabled": form.isBusy }, "Log in"),
    );
}
