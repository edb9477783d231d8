/** @file The building blocks of pages. */

/** @import {Child, Content} from "../core/dom.js" */

import { h } from "../core/dom.js";
import { MISSING } from "../core/format.js";
import { redraw } from "../core/redraw.js";
import { href } from "../core/route.js";

/**
 * @param {string} title
 * @param {{status?: Content, subtitle?: Content, actions?: Content}} parts
 */
export function pageHeader(title, { status, subtitle, actions } = {}) {
  const heading = h("div", {}, h("div.row", {}, h("h1", {}, title), status), h("p.muted.prose", {}, subtitle));
  return h("header.row.spread", {}, heading, h("div.row", {}, actions));
}

/**
 * @param {string} title
 * @param {Content} tools Shown beside the title.
 * @param {...Content} body
 */
export function card(title, tools, ...body) {
  const header = h("header.row.spread", {}, h("h2", {}, title), h("div.row", {}, tools));
  return h("section.card", { "aria-label": title }, header, ...body);
}

/** @param {...Content} children */
export function stack(...children) {
  return h("div.stack", {}, ...children);
}

/** @param {...Content} message */
export function empty(...message) {
  return h("p.empty", {}, ...message);
}

/**
 * Links to a page of the dashboard.
 * @param {string[]} path
 * @param {string} [text]
 */
export function link(path, text = path.at(-1)) {
  return h("a", { href: href(path) }, text);
}

/**
 * @param {string} name
 * @param {{title: string, path: string[], isCurrent: boolean}[]} entries
 */
export function tabs(name, entries) {
  const links = entries.map((tab) =>
    h("a", { href: href(tab.path), "aria-current": tab.isCurrent && "page" }, tab.title),
  );
  return h("nav.tabs", { "aria-label": name }, links);
}

/**
 * Shows headline figures.
 * @param {[name: string, value: Child, note?: Child][]} entries
 */
export function stats(entries) {
  const tiles = entries.map(([name, value, note]) =>
    h("div", {}, h("dt", {}, name), h("dd.value", {}, value), h("dd", {}, h("small", {}, note))),
  );
  return h("dl.card.stats", {}, tiles);
}

/** @param {Record<string, Child>} entries */
export function facts(entries) {
  return h(
    "dl.facts.padded",
    {},
    Object.entries(entries).flatMap(([name, value]) => [h("dt", {}, name), h("dd", {}, value || MISSING)]),
  );
}

let copiedCommand = "";

/**
 * Shows a CLI command with a button that copies it.
 * @param {string} text
 */
export function command(text) {
  const onclick = async () => {
    await navigator.clipboard.writeText(text);
    copiedCommand = text;
    redraw();
  };
  const copy =
    isSecureContext && h("button.quiet", { type: "button", onclick }, copiedCommand === text ? "Copied" : "Copy");
  return h("div.command", { role: "group", "aria-label": "Equivalent command" }, h("code", {}, text), copy);
}
