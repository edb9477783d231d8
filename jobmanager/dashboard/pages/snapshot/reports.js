/** @file The results of verifying a snapshot, comparing two, and planning a restore. */

/** @import {Diff, RestorePlan, Verification} from "../../api/types.js" */

import { errorNotice, notice } from "../../components/status.js";
import { table } from "../../components/table.js";
import { h } from "../../core/dom.js";
import { bytes, count, label, plural } from "../../core/format.js";

/** @param {Verification} report */
export function verificationReport({ whole, files, files_whole, bytes_read, damage }) {
  const summary = `${count(files_whole)} of ${plural(files, "file")} intact, ${bytes(bytes_read)} read.`;
  if (whole) return notice("good", "The snapshot is intact.", summary);
  return notice(
    "bad",
    "The snapshot is damaged.",
    summary,
    ...damage.map(({ file, error }) => `${file}: ${error.message}`),
  );
}

/** @param {Diff} diff */
export function diffReport({ operators, tables, sources }) {
  const operatorName = (/** @type {{operator: string}} */ row) =>
    operators.find(({ operator }) => operator === row.operator)?.name ?? row.operator;
  return [
    table(
      tables,
      [
        ["Operator", operatorName, "prose"],
        ["Table", (row) => [row.table, h("small", {}, row.note)]],
        ["Added", (row) => count(row.added), "number"],
        ["Removed", (row) => count(row.removed), "number"],
        ["Changed", (row) => count(row.changed), "number"],
        ["Unchanged", (row) => count(row.unchanged), "number"],
      ],
      { ifEmpty: "The snapshots have no state tables." },
    ),
    table(sources, [
      ["Source", operatorName, "prose"],
      ["Split", (row) => row.split],
      ["Offset before", (row) => count(row.from?.offset), "number"],
      ["Offset after", (row) => count(row.to?.offset), "number"],
    ]),
  ];
}

/** @param {RestorePlan} plan */
export function restoreReport({ refusals, parallelism, slots, operators, dropped, sources, warnings = [] }) {
  const resources = `Parallelism ${parallelism.from} → ${parallelism.to}; ${plural(slots.needed, "slot")} needed, ${slots.free} free.`;
  const states = [
    ...operators.map(({ name, start, tables }) => ({
      name,
      start,
      rows: tables.reduce((sum, { rows }) => sum + rows, 0),
    })),
    ...dropped.map(({ name, uid, rows }) => ({ name: name ?? uid, start: "discarded", rows })),
  ];
  const splits = sources.flatMap((source) => source.splits.map((split) => ({ source: source.table, ...split })));
  return [
    refusals.length === 0
      ? notice("good", "The restore would be accepted.", resources)
      : h("strong", {}, "The restore would be rejected."),
    ...refusals.map((refusal) => errorNotice(refusal)),
    ...warnings.map((warning) => notice("warn", warning)),
    table(states, [
      ["Operator", (row) => row.name, "prose"],
      ["State", (row) => label(row.start)],
      ["Rows", (row) => count(row.rows), "number"],
    ]),
    table(splits, [
      ["Source", (row) => row.source],
      ["Split", (row) => row.split],
      ["Outcome", (row) => label(row.fate)],
      ["Offset", (row) => count(row.offset), "number"],
    ]),
  ];
}
