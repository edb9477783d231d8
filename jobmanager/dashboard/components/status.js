/** @file Shows states, findings and errors. A tone is a class of `base.css`, and always comes with text. */

/** @import {Child, Content} from "../core/dom.js" */
/** @import {Resource} from "../api/polling.js" */
/** @import {ErrorInfo, Finding} from "../api/types.js" */

import { h } from "../core/dom.js";
import { label } from "../core/format.js";
import { empty } from "./layout.js";

const STATES_BY_TONE = {
  good: ["RUNNING", "COMPLETED"],
  neutral: ["FINISHED", "STOPPED", "SUSPENDED", "CANCELLED", "DELETING"],
  bad: ["FAILED", "FAILING", "DAMAGED", "INPUT_LOST", "OUTPUT_LOST", "UNRESTORABLE"],
};

/**
 * @param {string} tone
 * @param {string} text
 */
export function badge(tone, text) {
  return h("span.badge", { class: tone }, text);
}

/** @param {string} state The state of a job, subtask or snapshot. */
export function stateBadge(state) {
  const tone = Object.entries(STATES_BY_TONE).find(([, states]) => states.includes(state.toUpperCase()))?.[0];
  return badge(tone ?? "warn", label(state));
}

/**
 * Shows the parts of a message that are between backticks as code.
 * @param {string} text
 */
export function withCode(text) {
  return text.split(/`([^`]+)`/).map((part, index) => (index % 2 === 1 ? h("code", {}, part) : part));
}

/**
 * @param {string} tone
 * @param {string} title
 * @param {...Child} lines
 */
export function notice(tone, title, ...lines) {
  const body = lines.map((line) => line && h("div", {}, typeof line === "string" ? withCode(line) : line));
  return h("div.notice", { class: tone }, h("strong", {}, withCode(title)), body);
}

/**
 * @param {ErrorInfo} error
 * @param {...Child} lines
 */
export function errorNotice({ code, message, detail, hint }, ...lines) {
  return notice("bad", `${code}: ${message}`, detail && h("pre", {}, detail), hint, ...lines);
}

/** @param {Finding} finding */
export function findingNotice({ severity, message, advice }) {
  return notice(severity === "WARNING" ? "warn" : "accent", message, advice);
}

/**
 * Draws a resource, or else its error or a placeholder.
 * @template T
 * @param {Resource<T>} resource
 * @param {(data: T) => Content} view
 */
export function loaded({ data, error }, view) {
  if (data) return h("div", {}, view(data));
  return error ? h("div.padded", {}, errorNotice(error)) : empty("Loading…");
}

/**
 * Draws a stacked bar.
 * @param {string} description
 * @param {[tone: string, share: number][]} segments
 */
export function bar(description, segments) {
  const parts = segments.map(([tone, share]) =>
    h("span", { class: tone, style: `width: ${Math.min(share || 0, 1) * 100}%` }),
  );
  return h("span.bar", { role: "img", "aria-label": description, title: description }, parts);
}

/** @param {{tone: string, name: string}[]} entries */
export function legend(entries) {
  return h(
    "div.row.legend",
    {},
    entries.map(({ tone, name }) => h("span", { class: tone }, name)),
  );
}
