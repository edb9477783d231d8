/** @file Draws the job graph: a box for each chain, a row for each operator, and an arrow for each exchange. */

/** @import {Diagnosis, Edge, Finding, Operator} from "../../api/types.js" */
/** @import {Box} from "./graph-layout.js" */

import { badge, bar } from "../../components/status.js";
import { h } from "../../core/dom.js";
import { label, percent, plural, rate } from "../../core/format.js";
import { parameter, setParameters } from "../../core/route.js";
import { layOut } from "./graph-layout.js";

const BOX_WIDTH = 290;
const COLUMN_GAP = 104;
const HEADER_HEIGHT = 28;
const OPERATOR_HEIGHT = 54;
const MARGIN = 22;
/** The share of time from which backpressure is highlighted. */
const NOTABLE_BACKPRESSURE = 0.1;
const ZOOM_STEPS = [0.25, 0.35, 0.5, 0.7, 1, 1.4];

/** The buttons that zoom the graph. The scale is kept in the URL, and without one the graph fits its card. */
export function zoomControls() {
  const zoom = (/** @type {number} */ direction) => () => {
    const graph = document.querySelector(".graph");
    const scale = graph instanceof HTMLElement ? graph.getBoundingClientRect().width / graph.offsetWidth : 1;
    const next =
      direction > 0
        ? ZOOM_STEPS.find((step) => step > scale + 0.01)
        : ZOOM_STEPS.findLast((step) => step < scale - 0.01);
    if (next) setParameters({ zoom: String(next) });
  };
  return [
    h("button.quiet", { "aria-label": "Zoom out", onclick: zoom(-1) }, "−"),
    h("button.quiet", { "aria-label": "Zoom in", onclick: zoom(1) }, "+"),
    h("button.quiet", { disabled: !parameter("zoom"), onclick: () => setParameters({ zoom: null }) }, "Fit"),
  ];
}

/**
 * @param {Diagnosis} diagnosis
 * @param {Operator | undefined} selected
 */
export function jobGraph({ operators, edges, findings }, selected) {
  const byId = Object.fromEntries(operators.map((operator) => [operator.id, operator]));
  const chains = Map.groupBy(operators, ({ chain }) => chain);
  const exchanges = edges.filter(({ from, to }) => byId[from].chain !== byId[to].chain);
  const { boxes, lanes, columns, height } = layOut(
    new Map([...chains].map(([id, members]) => [id, HEADER_HEIGHT + members.length * OPERATOR_HEIGHT])),
    exchanges.map(({ from, to }) => ({ from: byId[from].chain, to: byId[to].chain })),
  );
  /**
   * Returns the middle of the left side of an operator's row.
   * @param {Operator} operator
   */
  const port = (operator) => {
    const { x, y } = corner(boxes[operator.chain]);
    const row = chains.get(operator.chain)?.indexOf(operator) ?? 0;
    return { x, y: y + HEADER_HEIGHT + (row + 0.5) * OPERATOR_HEIGHT };
  };
  const arrows = exchanges.map((edge, index) =>
    arrow(edge, byId[edge.from], [port(byId[edge.from]), ...lanes[index].map(corner), port(byId[edge.to])]),
  );
  const chainBoxes = [...chains].map(([id, members]) => {
    const { x, y } = corner(boxes[id]);
    const rows = members.map((operator) => operatorRow(operator, findings, operator === selected));
    return h("div.chain", { style: `left: ${x}px; top: ${y}px; width: ${BOX_WIDTH}px` }, chainHeader(members[0]), rows);
  });
  const width = columns * (BOX_WIDTH + COLUMN_GAP) - COLUMN_GAP;
  const zoom = ZOOM_STEPS.find((step) => String(step) === parameter("zoom"));
  const style = `--width: ${width + 2 * MARGIN}px; --height: ${height + 2 * MARGIN}px; ${zoom ? `--scale: ${zoom}` : ""}`;
  const graph = h("div.graph", {}, h("svg", { "aria-hidden": "true" }, arrows), chainBoxes);
  return h("div.canvas.scroll", {}, h("div.graph-frame", { style }, graph));
}

/** @param {Box} box */
function corner({ column, y }) {
  return { x: MARGIN + column * (BOX_WIDTH + COLUMN_GAP), y: MARGIN + y };
}

/** @param {Operator} operator */
function isBackpressured({ measurements }) {
  return (measurements?.backpressured ?? 0) >= NOTABLE_BACKPRESSURE;
}

/** @param {Operator} head The first operator of the chain. */
function chainHeader(head) {
  return h(
    "header.row.spread",
    { class: isBackpressured(head) ? "warn" : "neutral", style: `height: ${HEADER_HEIGHT}px` },
    h("span", {}, `Chain ${head.chain} · ${plural(head.parallelism, "subtask")}`),
    isBackpressured(head) && h("strong", {}, `${percent(head.measurements?.backpressured)} backpressured`),
  );
}

/**
 * @param {Operator} operator
 * @param {Finding[]} findings
 * @param {boolean} isSelected
 */
function operatorRow({ id, name, measurements }, findings, isSelected) {
  const finding = findings.find(({ operator, severity }) => operator === id && severity === "WARNING");
  const busy = `${percent(measurements?.busy)} busy`;
  return h(
    "button.operator",
    {
      class: finding && "flagged",
      style: `height: ${OPERATOR_HEIGHT}px`,
      title: name,
      "aria-pressed": String(isSelected),
      onclick: () => setParameters({ operator: isSelected ? null : String(id), offset: 0 }),
    },
    h("span.row.spread", {}, h("strong", {}, name), finding && badge("bad", label(finding.kind))),
    h(
      "span.row",
      {},
      h(
        "span.rates",
        { title: "Rows in and out" },
        `${rate(measurements?.rows_in_per_second)} → ${rate(measurements?.rows_out_per_second)}`,
      ),
      bar(busy, [[finding ? "bad" : "accent", measurements?.busy ?? 0]]),
      h("small", {}, busy),
    ),
  );
}

/**
 * @param {Edge} edge
 * @param {Operator} sender
 * @param {{x: number, y: number}[]} points One point in each column.
 */
function arrow({ exchange, late, dead_letters }, sender, points) {
  const [start, ...rest] = points;
  const curves = rest.map(({ x, y }, index) => {
    const middle = x - COLUMN_GAP / 2;
    return `H${x - COLUMN_GAP}C${middle} ${points[index].y} ${middle} ${y} ${x - 8} ${y}h6`;
  });
  const x = rest[0].x - COLUMN_GAP / 2;
  const y = (start.y + rest[0].y) / 2;
  const caption = (late && "late rows") || (dead_letters && "dead letters") || exchange.toLowerCase();
  return h(
    "g",
    { class: isBackpressured(sender) ? "amber" : "accent" },
    h("path", { d: `M${start.x + BOX_WIDTH} ${start.y}${curves.join("")}m-6 -5l6 5l-6 5` }),
    h("text", { x, y: y + 4 }, caption),
  );
}
