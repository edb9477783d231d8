/** @file The dialog of an action: its form, the equivalent CLI command, and its outcome. */

/** @import {Content} from "../core/dom.js" */
/** @import {ErrorInfo} from "../api/types.js" */

import { errorInfo, isTransient, newKey } from "../api/client.js";
import { refreshAll } from "../api/polling.js";
import { h } from "../core/dom.js";
import { redraw } from "../core/redraw.js";
import { command } from "./layout.js";
import { errorNotice } from "./status.js";

/** @typedef {Record<string, string>} Values The values of the fields. A checkbox is empty unless it is checked. */
/**
 * @typedef {{name: string, title: string, type?: "number" | "checkbox" | "script", initial?: string,
 *   required?: boolean, suggestions?: () => string[]}} Field
 */
/**
 * @typedef {object} Action
 * @property {string} title
 * @property {string} description
 * @property {Field[]} [fields]
 * @property {boolean} [isDestructive]
 * @property {(values: Values) => string} command
 * @property {(values: Values, key: string) => Promise<Content>} run Performs the action and describes its result.
 */
/**
 * @typedef {{action: Action, values: Values, key: string, isRunning?: boolean, result?: Content, error?: ErrorInfo}}
 *   Dialog
 */

/** @type {Dialog | null} */
let current = null;

/**
 * A button that opens the action's dialog.
 * @param {Action} action
 */
export function actionButton(action) {
  const onclick = () => {
    const values = Object.fromEntries((action.fields ?? []).map((field) => [field.name, field.initial ?? ""]));
    current = { action, values, key: newKey() };
    redraw();
    requestAnimationFrame(() => document.querySelector("dialog")?.showModal());
  };
  return h("button", { class: action.isDestructive && "bad", "aria-haspopup": "dialog", onclick }, action.title);
}

export function closeDialog() {
  document.querySelector("dialog")?.close();
  current = null;
  redraw();
}

export function actionDialog() {
  const dialog = current;
  if (!dialog) return null;
  const { action, values, isRunning, result, error } = dialog;
  const confirm = h(
    "button.primary",
    { class: action.isDestructive && "bad", disabled: isRunning || Boolean(result) },
    isRunning ? "Working…" : action.title,
  );
  const form = h(
    "form.stack",
    { onsubmit: (event) => submit(event, dialog) },
    h("h2", {}, action.title),
    h("p.muted", {}, action.description),
    action.fields?.map((field) => formField(field, dialog)),
    command(action.command(values)),
    h("div.stack", { role: "status" }, error ? errorNotice(error) : result),
    h("footer.row", {}, h("button", { type: "button", onclick: closeDialog }, "Close"), confirm),
  );
  return h("dialog", { "aria-label": action.title, oncancel: closeDialog }, form);
}

/**
 * @param {Field} field
 * @param {Dialog} dialog
 */
function formField({ name, title, type, required, suggestions }, dialog) {
  /** @param {{target: HTMLInputElement}} event */
  const oninput = ({ target }) => {
    dialog.values[name] = type === "checkbox" && !target.checked ? "" : target.value;
    dialog.key = newKey();
    dialog.result = null;
    redraw();
  };
  const disabled = dialog.isRunning;
  if (type === "checkbox") return h("label", {}, h("input", { type, oninput, disabled }), " ", title);
  const props = { value: dialog.values[name], required, oninput, disabled, spellcheck: "false" };
  if (type === "script") return h("label.field", {}, title, h("textarea", { ...props, rows: 8 }));
  const list =
    suggestions &&
    h(
      "datalist",
      { id: name },
      suggestions().map((value) => h("option", { value })),
    );
  return h(
    "label.field",
    {},
    title,
    h("input", { ...props, type, min: type === "number" && 1, list: list && name }),
    list,
  );
}

/**
 * @param {SubmitEvent} event
 * @param {Dialog} dialog
 */
async function submit(event, dialog) {
  event.preventDefault();
  if (dialog.isRunning) return;
  dialog.isRunning = true;
  dialog.error = undefined;
  redraw();
  try {
    dialog.result = await dialog.action.run(dialog.values, dialog.key);
  } catch (error) {
    dialog.error = errorInfo(error);
    // If the outcome is unknown, a retry must have the same key, so that the action is not performed twice.
    if (!isTransient(dialog.error)) dialog.key = newKey();
  }
  dialog.isRunning = false;
  refreshAll();
  redraw();
}
