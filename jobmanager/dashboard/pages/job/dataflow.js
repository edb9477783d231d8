/** @file A job's graph, with the charts and tables of the whole job or of the selected operator. */

/** @import {Chain, JobDetail, Measurements, Operator} from "../../api/types.js" */
/** @import {ChartSpec} from "../../components/chart.js" */
/** @import {Column} from "../../components/table.js" */

import { chart } from "../../components/chart.js";
import { card, empty, stack } from "../../components/layout.js";
import { stateBadge } from "../../components/status.js";
import { pager, pageRange, table } from "../../components/table.js";
import { h } from "../../core/dom.js";
import { bytes, compact, count, duration, MISSING, percent, rate, timestamp } from "../../core/format.js";
import { parameter, setParameters } from "../../core/route.js";
import { jobGraph, zoomControls } from "./graph.js";

/** @type {ChartSpec[]} */
const CHARTS = [
  {
    title: "Rows",
    format: rate,
    series: [
      { name: "In", tone: "accent", field: "rows_in_per_second" },
      { name: "Out", tone: "violet", field: "rows_out_per_second" },
    ],
  },
  {
    title: "Load",
    format: percent,
    axisTop: () => 1,
    series: [
      { name: "Busy", tone: "accent", field: "busy" },
      { name: "Backpressured", tone: "amber", field: "backpressured" },
    ],
  },
  { title: "Lag", format: compact, series: [{ name: "Records", tone: "accent", field: "lag" }] },
  { title: "Watermark", format: duration, series: [{ name: "Delay", tone: "accent", field: "watermark_delay_ms" }] },
  {
    title: "State",
    format: bytes,
    axisTop: (peak) => 2 ** Math.ceil(Math.log2(Math.max(peak, 1024))),
    series: [{ name: "Size", tone: "accent", field: "state_bytes" }],
  },
];

/** @type {Column<{measurements: Measurements?}>[]} */
const MEASUREMENT_COLUMNS = [
  ["In", (row) => rate(row.measurements?.rows_in_per_second), "number"],
  ["Out", (row) => rate(row.measurements?.rows_out_per_second), "number"],
  ["Busy", (row) => percent(row.measurements?.busy), "number"],
  ["Backpressured", (row) => percent(row.measurements?.backpressured), "number"],
  ["Lag", (row) => count(row.measurements?.lag), "number"],
  ["Watermark delay", (row) => duration(row.measurements?.watermark_delay_ms), "number"],
  ["State size", ({ measurements: now }) => bytes(now && now.state_bytes + now.disk_bytes), "number"],
];

/** @param {JobDetail} detail */
export function dataflowTab({ diagnosis, chains }) {
  if (!diagnosis?.operators.length) return h("div.card", {}, empty("The job has no measurements."));
  const selected = diagnosis.operators.find(({ id }) => String(id) === parameter("operator"));
  const chain = chains.find(({ id }) => id === selected?.chain);
  const tools = selected
    ? h("button.quiet", { onclick: () => setParameters({ operator: null }) }, "Show the whole job")
    : h("small", {}, "Select an operator to see its history and subtasks.");
  return stack(
    card("Job graph", [tools, ...zoomControls()], jobGraph(diagnosis, selected)),
    selected && h("h2.prose", {}, selected.name),
    h(
      "div.charts",
      {},
      CHARTS.map((spec) => chart(spec, (selected ?? diagnosis).history)),
    ),
    chain ? subtaskCard(chain) : operatorCard(diagnosis.operators),
    splitCard(chain ? [chain] : chains),
  );
}

/** @param {Operator[]} operators */
function operatorCard(operators) {
  return card(
    "Operators",
    null,
    table(operators, [
      ["Operator", (operator) => operator.name, "prose"],
      ...MEASUREMENT_COLUMNS,
      ["Skew", (operator) => operator.measurements?.skew?.toFixed(2) ?? MISSING, "number"],
      ["Late rows", (operator) => count(operator.totals?.late_rows), "number"],
      ["Skipped", (operator) => count(operator.totals?.skipped_rows), "number"],
      ["Nulled", (operator) => count(operator.totals?.nulled_rows), "number"],
      ["Dead letters", (operator) => count(operator.totals?.dead_letters), "number"],
      ["Expired", (operator) => count(operator.totals?.expired_rows), "number"],
    ]),
  );
}

/** @param {Chain} chain */
function subtaskCard({ id, subtasks }) {
  return card(
    `Subtasks of chain ${id}`,
    null,
    table(
      subtasks,
      [
        ["Subtask", (subtask) => `${id}/${subtask.index}`],
        ["State", (subtask) => stateBadge(subtask.state)],
        ["TaskManager", (subtask) => subtask.task_manager],
        ...MEASUREMENT_COLUMNS,
      ],
      { ifEmpty: "No subtasks are deployed." },
    ),
  );
}

/** @param {Chain[]} chains */
function splitCard(chains) {
  const splits = chains.flatMap(({ name, subtasks }) =>
    subtasks.flatMap((subtask) => subtask.splits).map((split) => ({ name, ...split })),
  );
  const { offset, limit } = pageRange();
  return (
    splits.length > 0 &&
    card(
      "Source partitions",
      null,
      table(splits.slice(offset, offset + limit), [
        ["Chain", (row) => row.name, "prose"],
        ["Partition", (row) => row.split],
        ["Watermark", (row) => timestamp(row.watermark_ms)],
        ["Lag", (row) => count(row.lag), "number"],
        ["Silent for", (row) => duration(row.silent_ms), "number"],
      ]),
      pager(splits.length),
    )
  );
}
