/** @file Asks for a token when the API requires one. */

/** @import {ErrorInfo} from "../api/types.js" */

import { hasToken, setToken } from "../api/client.js";
import * as api from "../api/resources.js";
import { command } from "../components/layout.js";
import { notice } from "../components/status.js";
import { h } from "../core/dom.js";
import { redraw } from "../core/redraw.js";

/**
 * Why the API rejected the caller. Nothing is polled until another token is entered.
 * @type {ErrorInfo | null}
 */
let rejection = null;

/** Returns the caller's identity, or `null` if the user must log in. */
export function currentIdentity() {
  if (rejection) return null;
  const identity = api.identity();
  if (!identity.error || !["UNAUTHENTICATED", "PERMISSION_DENIED"].includes(identity.error.code)) return identity;
  rejection = identity.error;
  redraw();
  return {};
}

/** Forgets the token. Reloading also discards all data and the editor's text. */
export function logOut() {
  setToken(null);
  location.reload();
}

/** @param {SubmitEvent} event */
function logIn(event) {
  event.preventDefault();
  setToken(String(new FormData(/** @type {HTMLFormElement} */ (event.target)).get("token")).trim());
  rejection = null;
  redraw();
}

export function loginPage() {
  const input = h("input", { name: "token", type: "password", required: true, pattern: "[ -~]+", autocomplete: "off" });
  return h(
    "main.login",
    {},
    h(
      "form.card.padded.stack",
      { onsubmit: logIn },
      h("img", { src: "assets/logo.svg", alt: "", width: 40, height: 40 }),
      h("h1", {}, "Log in"),
      h("label.field", {}, "Access token", input),
      hasToken() && h("div", { role: "alert" }, notice("bad", "The token was rejected", rejection?.message)),
      h("button.primary", {}, "Log in"),
      h("small", {}, "The token is kept until you close this tab. An administrator can create one:"),
      command("weir token create NAME --role viewer:default"),
    ),
  );
}
