/** @file The timeline of a snapshot's phases in each subtask. */

/** @import {Chain, Snapshot, Timings} from "../../api/types.js" */
/** @import {Column} from "../../components/table.js" */

import { card } from "../../components/layout.js";
import { bar, legend } from "../../components/status.js";
import { pager, pageRange, table } from "../../components/table.js";
import { h } from "../../core/dom.js";
import { bytes, duration } from "../../core/format.js";

/** @type {{name: string, tone: string, field: keyof Timings}[]} */
const PHASES = [
  { name: "Start delay", tone: "neutral", field: "start_delay_us" },
  { name: "Alignment", tone: "amber", field: "alignment_us" },
  { name: "Sync", tone: "violet", field: "sync_us" },
  { name: "Async", tone: "accent", field: "async_us" },
];

/** @param {Timings} timings */
function totalUs(timings) {
  return PHASES.reduce((sum, { field }) => sum + timings[field], 0);
}

/**
 * @param {Snapshot} snapshot
 * @param {Chain[]} chains
 */
export function phaseTimeline({ id, timings }, chains) {
  const longestUs = Math.max(...timings.map(totalUs));
  const { offset, limit } = pageRange();
  // If there are several pages, the first one shows the slowest subtasks.
  const rows = timings.length > limit ? timings.toSorted((a, b) => totalUs(b) - totalUs(a)) : timings;
  /** @type {Column<Timings>[]} */
  const durations = PHASES.map(({ name, field }) => [name, (row) => duration(row[field] / 1000), "number"]);
  const timeline = table(rows.slice(offset, offset + limit), [
    [
      "Subtask",
      (row) => [h("strong", {}, `${row.chain}/${row.subtask} `), chains.find((chain) => chain.id === row.chain)?.name],
      "prose",
    ],
    [
      `Timeline (0 to ${duration(longestUs / 1000)})`,
      (row) =>
        bar(
          duration(totalUs(row) / 1000),
          PHASES.map(({ tone, field }) => [tone, row[field] / longestUs]),
        ),
      "fill",
    ],
    ...durations,
    ["Size", (row) => bytes(row.bytes), "number"],
  ]);
  return card(`Phases of ${id}`, legend(PHASES), h("div.phases", {}, timeline), pager(timings.length));
}
