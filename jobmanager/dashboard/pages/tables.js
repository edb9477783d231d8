/** @file The materialized tables of a namespace, with their columns, freshness, errors and lineage. */

/** @import {LineageObject, MaterializedTable, MaterializedTableDetail, TableIndex} from "../api/types.js" */

import * as api from "../api/resources.js";
import { card, command, facts, link, pageHeader, stack } from "../components/layout.js";
import { badge, loaded, notice, stateBadge, withCode } from "../components/status.js";
import { pager, pageRange, table, textFilter } from "../components/table.js";
import { h } from "../core/dom.js";
import { duration, label, MISSING, timestamp, weir } from "../core/format.js";
import { parameter } from "../core/route.js";

/** @type {Record<string, {tone: string, title: string, advice?: string} | undefined>} */
const CONDITIONS = {
  ERROR: {
    tone: "bad",
    title: "Reads of this table fail",
    advice: "Query the table to see the row. Then correct the row, or change the table's definition.",
  },
  STALE: { tone: "warn", title: "Reads of this table return old rows" },
  BUILDING: { tone: "accent", title: "Reads of this table wait until it is complete" },
};

export function tablesPage() {
  const namespace = parameter("namespace").trim();
  const tables = api.materializedTables({ namespace, ...pageRange() });
  return stack(
    pageHeader("Tables", {
      subtitle: "The materialized tables, materialized views and writable tables of a namespace.",
    }),
    card(
      "Materialized tables",
      textFilter("namespace", "Namespace"),
      loaded(tables, ({ items }) => tableList(items)),
      pager(tables.data?.total),
    ),
    sqlCommand(namespace, "SHOW MATERIALIZED TABLES"),
  );
}

/**
 * @param {string} namespace
 * @param {string} name
 */
export function tablePage(namespace, name) {
  const detail = api.materializedTable(namespace, name);
  const { data } = detail;
  const subtitle = data && `Namespace ${namespace} · owner ${data.owner}${data.is_writable ? " · writable" : ""}`;
  return stack(
    pageHeader(name, { status: data && status(data.table), subtitle }),
    loaded(detail, tableDetail),
    sqlCommand(namespace, `DESCRIBE \`${name.replaceAll("`", "``")}\``),
  );
}

/** @param {MaterializedTable[]} tables */
function tableList(tables) {
  return table(
    tables,
    [
      ["Table", (row) => [link(["tables", row.namespace, row.name]), h("small", {}, row.namespace)], "prose"],
      ["State", (row) => [...status(row), problem(row)], "prose"],
      ["Freshness", (row) => duration(row.freshness_ms), "number"],
      ["Last refresh", (row) => timestamp(row.refreshed_at_ms)],
      ["Group", (row) => row.group ?? MISSING],
      ["Job", jobLink],
    ],
    {
      key: (row) => row.name,
      ifEmpty: withCode("This namespace has no materialized tables. Create one with `CREATE MATERIALIZED TABLE`."),
    },
  );
}

/** @param {MaterializedTableDetail} detail */
function tableDetail(detail) {
  const { table: entry, indexes, inputs, dependants } = detail;
  const refresh = facts({
    Freshness: duration(entry.freshness_ms),
    "Last refresh": timestamp(entry.refreshed_at_ms),
    Group: entry.group,
    Job: jobLink(entry),
  });
  return stack(
    conditionNotice(entry),
    card("Refresh", null, refresh),
    card("Columns", null, columnTable(detail)),
    indexes.length > 0 && card("Indexes", null, indexTable(indexes)),
    card("Inputs", null, lineageTable(entry.namespace, inputs, "The table has no recorded inputs.")),
    card("Dependants", null, lineageTable(entry.namespace, dependants, "No table, view or job reads this table.")),
  );
}

/** @param {MaterializedTable} entry */
function status({ state, condition }) {
  return [stateBadge(state), " ", condition && badge(toneOf(condition.kind), label(condition.kind))];
}

/** @param {MaterializedTable} entry */
function problem({ condition }) {
  return condition && h("small.problem", { class: toneOf(condition.kind) }, condition.message);
}

/** @param {string} kind */
function toneOf(kind) {
  return CONDITIONS[kind]?.tone ?? "warn";
}

/** @param {MaterializedTable} entry */
function conditionNotice({ may_read, condition }) {
  if (!may_read) return notice("neutral", "Failed rows and staleness are shown only to users who may read this table");
  if (!condition) return null;
  const known = CONDITIONS[condition.kind];
  // The message can quote a row, whose backticks must not be shown as code.
  const message = h("span.prose", {}, condition.message);
  return notice(toneOf(condition.kind), known?.title ?? label(condition.kind), message, known?.advice);
}

/** @param {MaterializedTable} entry */
function jobLink({ job }) {
  return link(["jobs", job], job.slice(0, 8));
}

/** @param {MaterializedTableDetail} detail */
function columnTable({ columns, key }) {
  return table(columns, [
    ["Column", ({ name }) => [name, " ", key.includes(name) && badge("violet", "Key")], "prose"],
    ["Type", ({ type }) => h("code", {}, type), "prose"],
  ]);
}

/** @param {TableIndex[]} indexes */
function indexTable(indexes) {
  const ordered = (/** @type {TableIndex["columns"][number]} */ { name, descending, nulls_first }) => {
    const nulls = nulls_first !== descending && (nulls_first ? "NULLS FIRST" : "NULLS LAST");
    return [name, descending && "DESC", nulls].filter(Boolean).join(" ");
  };
  return table(indexes, [
    ["Index", (index) => index.name, "prose"],
    ["Columns", (index) => index.columns.map(ordered).join(", "), "prose"],
  ]);
}

/**
 * Lists inputs or dependants, with links to those that have a page.
 * @param {string} namespace
 * @param {LineageObject[]} objects
 * @param {string} ifEmpty
 */
function lineageTable(namespace, objects, ifEmpty) {
  const linked = (/** @type {LineageObject} */ { kind, name, job }) => {
    if (job) return link(["jobs", job], name);
    return kind === "MATERIALIZED_TABLE" ? link(["tables", namespace, name]) : name;
  };
  return table(
    objects,
    [
      ["Name", linked, "prose"],
      ["Kind", (object) => label(object.kind)],
    ],
    { ifEmpty },
  );
}

/**
 * @param {string} namespace
 * @param {string} statement
 */
function sqlCommand(namespace, statement) {
  return command(weir("sql", namespace && `--namespace=${namespace}`, "-e", statement));
}
