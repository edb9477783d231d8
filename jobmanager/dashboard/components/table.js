/** @file Tables, with filters and paging that are kept in the URL. */

/** @import {Content} from "../core/dom.js" */

import { h } from "../core/dom.js";
import { count } from "../core/format.js";
import { parameter, setParameters } from "../core/route.js";
import { empty } from "./layout.js";

/**
 * @template T
 * @typedef {[title: string, cell: (row: T) => Content, style?: "number" | "prose" | "fill"]} Column
 */

const PAGE_ROWS = 25;
const TYPING_PAUSE_MS = 250;

/**
 * @template T
 * @param {T[]} rows
 * @param {Column<T>[]} columns
 * @param {{key?: (row: T) => string, ifEmpty?: Content}} options
 */
export function table(rows, columns, { key, ifEmpty } = {}) {
  if (rows.length === 0 && ifEmpty) return empty(ifEmpty);
  const head = columns.map(([title, , style]) => h("th", { scope: "col", class: style }, title));
  const body = rows.map((row) =>
    h(
      "tr",
      { key: key?.(row) },
      columns.map(([title, cell, style]) => h("td", { class: style, "data-title": title }, cell(row))),
    ),
  );
  return h("div.scroll", {}, h("table", {}, h("thead", {}, h("tr", {}, head)), h("tbody", {}, body)));
}

/** Returns the part of a list that the URL parameter `name` selects. */
export function pageRange(name = "offset") {
  return { limit: PAGE_ROWS, offset: Math.max(parseInt(parameter(name), 10) || 0, 0) };
}

/** @param {number | undefined} total The length of the list, unless it is still loading. */
export function pager(total, name = "offset") {
  const { limit, offset } = pageRange(name);
  if (offset === 0 && (total ?? 0) <= limit) return null;
  const end = Math.min(offset + limit, total ?? Infinity);
  const moveTo = (/** @type {number} */ start) => () => setParameters({ [name]: Math.max(start, 0) });
  return h(
    "footer.row",
    { key: "pager" },
    h("button", { disabled: offset === 0, onclick: moveTo(offset - limit) }, "Previous"),
    h("button", { disabled: end === total, onclick: moveTo(end) }, "Next"),
    h("small", {}, `${count(Math.min(offset + 1, end))}–${count(end)} of ${count(total)}`),
  );
}

/** @type {WeakMap<HTMLElement, number>} */
const typingTimers = new WeakMap();

/**
 * A field that sets a URL parameter when the user pauses typing.
 * @param {string} name
 * @param {string} title
 */
export function textFilter(name, title) {
  return h("input", {
    type: "search",
    placeholder: title,
    "aria-label": title,
    value: parameter(name),
    oninput: ({ target }) => {
      const apply = () => target.isConnected && setParameters({ [name]: target.value, offset: 0 });
      clearTimeout(typingTimers.get(target));
      typingTimers.set(target, setTimeout(apply, TYPING_PAUSE_MS));
    },
  });
}

/**
 * A list that sets a URL parameter.
 * @param {string} name
 * @param {string} title
 * @param {Record<string, string>} choices
 */
export function choiceFilter(name, title, choices) {
  return h(
    "select",
    {
      "aria-label": title,
      value: parameter(name),
      oninput: ({ target }) => setParameters({ [name]: target.value, offset: 0 }),
    },
    Object.entries(choices).map(([text, value]) => h("option", { key: value, value }, text)),
  );
}
