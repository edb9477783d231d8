/** @file Line charts of a job's history. All charts share one cursor, which follows the pointer or the arrow keys. */

/** @import {Sample} from "../api/types.js" */
/** @import {Measurement} from "../core/format.js" */

import { h } from "../core/dom.js";
import { timeOfDay } from "../core/format.js";
import { redraw } from "../core/redraw.js";
import { card, empty } from "./layout.js";
import { legend } from "./status.js";

/** @typedef {{name: string, tone: string, field: keyof Sample}} Series */
/**
 * @typedef {{title: string, series: Series[], format: (value: Measurement) => string,
 *   axisTop?: (peak: number) => number}} ChartSpec
 */

/**
 * The time of the sample under the cursor.
 * @type {number | undefined}
 */
let cursorMs;

/** @param {Sample} [sample] */
function moveCursor(sample) {
  cursorMs = sample?.at_ms;
  redraw();
}

/**
 * Draws a chart, unless the samples have no values for it.
 * @param {ChartSpec} spec
 * @param {Sample[]} history
 */
export function chart({ title, series, format, axisTop = roundUp }, history) {
  const samples = history.filter((sample) => sample[series[0].field] !== null);
  if (samples.length === 0) return null;
  if (samples.length === 1) return card(title, null, empty("Collecting samples…"));
  const first = samples[0];
  const last = samples[samples.length - 1];
  const shown = samples.find((sample) => sample.at_ms === cursorMs) ?? last;
  const maximum = axisTop(Math.max(...series.flatMap(({ field }) => samples.map((sample) => sample[field] ?? 0))));
  const x = (/** @type {Sample} */ sample) => (sample.at_ms - first.at_ms) / (last.at_ms - first.at_ms || 1);
  const lines = series.map(({ tone, field }) => {
    const d = `M${samples.map((sample) => `${x(sample)} ${1 - (sample[field] ?? 0) / maximum}`).join("L")}`;
    return h("g", { class: tone }, h("path.area", { d: `${d}V1H0Z` }), h("path.line", { d }));
  });
  const plot = h(
    "svg",
    {
      viewBox: "0 0 1 1",
      preserveAspectRatio: "none",
      role: "img",
      "aria-label": `${title} over time`,
      tabindex: 0,
      onpointermove: (event) => {
        const box = /** @type {Element} */ (event.currentTarget).getBoundingClientRect();
        moveCursor(samples.find((sample) => x(sample) >= (event.clientX - box.left) / box.width));
      },
      onkeydown: ({ key }) => {
        if (key === "ArrowLeft") moveCursor(samples[samples.indexOf(shown) - 1] ?? first);
        if (key === "ArrowRight") moveCursor(samples[samples.indexOf(shown) + 1]);
      },
      onpointerleave: () => moveCursor(),
      onblur: () => moveCursor(),
    },
    h("path.grid", { d: "M0 0H1M0 .5H1M0 1H1" }),
    lines,
    shown !== last && h("path.cursor", { d: `M${x(shown)} 0V1` }),
  );
  const yAxis = [maximum, maximum / 2, 0].map((value) => h("span", {}, format(value)));
  const xAxis = [first, shown !== last && shown, last].map(
    (sample) => sample && h("span", {}, timeOfDay(sample.at_ms)),
  );
  const values = legend(series.map(({ name, tone, field }) => ({ tone, name: `${name} ${format(shown[field])}` })));
  return card(
    title,
    values,
    h("figure.chart.padded", {}, h("div.y-axis", {}, yAxis), plot, h("div.x-axis.row.spread", {}, xAxis)),
  );
}

/**
 * Rounds up to one significant digit.
 * @param {number} value
 */
function roundUp(value) {
  const unit = 10 ** Math.floor(Math.log10(Math.max(value, 1)));
  return Math.max(Math.ceil(value / unit) * unit, 2);
}
