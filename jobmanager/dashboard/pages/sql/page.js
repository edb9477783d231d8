/** @file The SQL editor, for the cluster or for a snapshot. SQL can contain secrets, so it is kept in memory only. */

/** @import {Completion} from "../../api/types.js" */
/** @import {Table} from "./completion.js" */

import { isTransient, newKey } from "../../api/client.js";
import * as api from "../../api/resources.js";
import { card, command, link, pageHeader, stack } from "../../components/layout.js";
import { h } from "../../core/dom.js";
import { weir } from "../../core/format.js";
import { redraw } from "../../core/redraw.js";
import { href, setParameters } from "../../core/route.js";
import { editor } from "./editor.js";
import { CHANGES_PER_SECOND_MAX, Execution, RESULT_ROWS_MAX, resultCard } from "./execution.js";
import { tablesCard, worksheetTables } from "./tables.js";

const CLUSTER_EXAMPLE = `CREATE TEMPORARY TABLE IF NOT EXISTS rolls (face INT) WITH (
  'connector' = 'datagen', 'rows-per-second' = '50',
  'fields.face.min' = '1', 'fields.face.max' = '6');

SELECT face, COUNT(*) AS rolls FROM rolls GROUP BY face;`;
const SNAPSHOT_EXAMPLE = "SELECT * FROM snapshot.tables";

/**
 * @typedef {object} Worksheet
 * @property {string} snapshot Empty for the cluster.
 * @property {string} sql
 * @property {string} namespace
 * @property {string} key The idempotency key of the next run.
 * @property {number} runs
 * @property {Map<string, boolean>} expanded The tables whose columns the user has shown or hidden.
 * @property {Completion["session"]} [session]
 * @property {Execution} [execution]
 */

/** @type {Map<string, Worksheet>} */
const worksheets = new Map();

/** Stops the running query, so that it occupies no slots after the user has left the page. */
export function stopStatement() {
  for (const { execution } of worksheets.values()) execution?.stop();
}

export function sqlPage(snapshot = "") {
  /** @type {Worksheet} */
  const sheet = worksheets.get(snapshot) ?? {
    snapshot,
    sql: snapshot ? SNAPSHOT_EXAMPLE : CLUSTER_EXAMPLE,
    namespace: "",
    key: newKey(),
    runs: 0,
    expanded: new Map(),
  };
  worksheets.set(snapshot, sheet);
  const subtitle = snapshot
    ? ["Read-only queries on the state in ", link(["snapshots", snapshot]), ", in DataFusion's dialect."]
    : "A query shows its result as it changes. An INSERT submits a job.";
  const tables = worksheetTables(sheet);
  return stack(
    pageHeader("SQL", { subtitle, actions: [!snapshot && namespaceField(sheet), targetField(snapshot)] }),
    h(
      "div.workbench",
      {},
      stack(editorCard(sheet, tables.data ?? []), sheet.execution && resultCard(sheet.execution)),
      h("aside", {}, tablesCard(sheet, tables)),
    ),
  );
}

/**
 * @param {Worksheet} sheet
 * @param {Partial<Worksheet>} changes
 */
function edit(sheet, changes) {
  Object.assign(sheet, changes, { key: newKey() });
  redraw();
}

/** @param {Worksheet} sheet */
async function run(sheet) {
  const { snapshot, sql, namespace, session, key } = sheet;
  // Only a query is replaced. Interrupting an INSERT and repeating it could submit two jobs.
  if (sheet.execution?.state === "RUNNING" && !sheet.execution.job?.is_query) return;
  sheet.execution?.stop();
  const execution = new Execution();
  edit(sheet, { execution });
  setParameters({ offset: 0 });
  if (snapshot)
    await execution.run(`snapshots/${encodeURIComponent(snapshot)}/query`, { sql, max_rows: RESULT_ROWS_MAX }, key);
  else await execution.run("statements", { sql, namespace, session, max_rows_per_second: CHANGES_PER_SECOND_MAX }, key);
  const isOutcomeUnknown = isTransient(execution.error) && !execution.job?.is_query;
  if (isOutcomeUnknown && sheet.sql === sql) sheet.key = key;
  sheet.session = execution.completion?.session ?? sheet.session;
  sheet.runs += 1;
  redraw();
}

/**
 * @param {Worksheet} sheet
 * @param {Table[]} tables
 */
function editorCard(sheet, tables) {
  const { snapshot, sql, namespace, execution } = sheet;
  const tools = [
    h("small", {}, "Ctrl+Enter"),
    h("button.primary", { onclick: () => run(sheet) }, "Run"),
    h("button", { disabled: execution?.state !== "RUNNING", onclick: stopStatement }, "Stop"),
  ];
  // A leading comment would be taken for an option.
  const argument = sql.startsWith("-") ? ` ${sql}` : sql;
  const equivalent = snapshot
    ? weir("snapshots", "query", snapshot, argument)
    : weir("sql", namespace && `--namespace=${namespace}`, "-e", argument);
  return card(
    "Editor",
    tools,
    editor(sql, { onChange: (text) => edit(sheet, { sql: text }), onRun: () => run(sheet), tables }),
    h("footer", {}, command(equivalent)),
  );
}

/** @param {Worksheet} sheet */
function namespaceField(sheet) {
  /** @param {{target: HTMLInputElement}} event */
  const onchange = ({ target }) => edit(sheet, { namespace: target.value.trim(), session: null });
  return h("input", { "aria-label": "Namespace", placeholder: "Namespace", value: sheet.namespace, onchange });
}

/** @param {string} snapshot */
function targetField(snapshot) {
  const savepoints = api.snapshots({ kind: "savepoint", state: "COMPLETED", limit: 20 }).data?.items ?? [];
  const targets = new Map([["", "Live cluster"]]);
  if (snapshot) targets.set(snapshot, snapshot);
  for (const { id, name, job_name } of savepoints) targets.set(id, `${name || id} (${job_name})`);
  return h(
    "select",
    {
      "aria-label": "Query target",
      value: snapshot,
      oninput: ({ target }) => location.assign(href(["sql", target.value])),
    },
    [...targets].map(([value, text]) => h("option", { key: value, value }, text)),
  );
}
