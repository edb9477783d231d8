/** @file The tables of a worksheet with their columns, for the list beside the editor and for completion. */

/** @import {Resource} from "../../api/polling.js" */
/** @import {Name, Table} from "./completion.js" */
/** @import {Worksheet} from "./page.js" */

import * as api from "../../api/resources.js";
import { card, empty } from "../../components/layout.js";
import { loaded } from "../../components/status.js";
import { h } from "../../core/dom.js";
import { plural } from "../../core/format.js";
import { redraw } from "../../core/redraw.js";
import { insert } from "./editor.js";
import { identifier, tokenize } from "./tokens.js";

/** The columns of each table take a request, so only this many tables are expanded at first. */
const EXPANDED_AT_FIRST = 5;

/** @typedef {Table & {isExpanded: boolean, problem?: string}} ListedTable */

/**
 * Returns the tables. Their columns are loaded once they are expanded, or the text names them.
 * @param {Worksheet} sheet
 * @returns {Resource<ListedTable[]>}
 */
export function worksheetTables(sheet) {
  return sheet.snapshot ? stateTables(sheet) : declaredTables(sheet);
}

/** @param {Worksheet} sheet */
function declaredTables({ sql, namespace, session, runs, expanded }) {
  const show = (/** @type {string} */ statement) => api.shown({ sql: statement, namespace, session }, runs);
  const { data, error } = show("SHOW TABLES");
  const tokens = new Set(tokenize(sql));
  const tables = data?.map(({ "table name": name }, index) => {
    const text = identifier(name);
    const isExpanded = expanded.get(name) ?? index < EXPANDED_AT_FIRST;
    const quoted = `\`${name.replaceAll("`", "``")}\``;
    const described = isExpanded || tokens.has(text) || tokens.has(quoted) ? show(`DESCRIBE ${quoted}`) : {};
    const columns = (described.data ?? []).map((row) => ({
      name: row.name,
      text: identifier(row.name),
      detail: row.type,
    }));
    return { name, text, detail: "", columns, isExpanded, problem: described.error?.message };
  });
  return { data: tables, error };
}

/** @param {Worksheet} sheet */
function stateTables({ snapshot, expanded }) {
  const { data, error } = api.stateTables(snapshot);
  // DataFusion folds unquoted names to lower case.
  const quoted = (/** @type {string} */ name) =>
    identifier(name) === name.toLowerCase() ? name : `"${name.replaceAll('"', '""')}"`;
  const tables = data?.items.map(({ table, rows, columns }, index) => ({
    name: table,
    text: table,
    detail: rows === null ? "" : plural(rows, "row"),
    columns: columns.map(([name, type]) => ({ name, text: quoted(name), detail: type })),
    isExpanded: expanded.get(table) ?? index < EXPANDED_AT_FIRST,
  }));
  return { data: tables, error };
}

/**
 * @param {Worksheet} sheet
 * @param {Resource<ListedTable[]>} tables
 */
export function tablesCard(sheet, tables) {
  const list = (/** @type {ListedTable[]} */ items) =>
    items.length === 0
      ? empty("No tables are declared.")
      : h(
          "ul.names.padded",
          {},
          items.map((table) => tableItem(sheet, table)),
        );
  return card("Tables", null, loaded(tables, list));
}

/**
 * @param {Worksheet} sheet
 * @param {ListedTable} table
 */
function tableItem({ expanded }, table) {
  const { name, columns, isExpanded, problem } = table;
  const onclick = () => {
    expanded.set(name, !isExpanded);
    redraw();
  };
  const toggle = h("button.quiet.toggle", {
    "aria-label": `Columns of ${name}`,
    "aria-expanded": String(isExpanded),
    onclick,
  });
  return h(
    "li",
    { key: name },
    h("div", {}, toggle, nameButton(table)),
    isExpanded && problem && h("small", {}, problem),
    isExpanded &&
      h(
        "ul",
        {},
        columns.map((column) => h("li", {}, h("div", {}, nameButton(column)))),
      ),
  );
}

/** @param {Name} entry */
function nameButton({ name, text, detail }) {
  return [
    h("button.quiet", { title: "Insert into the editor", onclick: () => insert(text) }, name),
    h("small", {}, detail),
  ];
}
