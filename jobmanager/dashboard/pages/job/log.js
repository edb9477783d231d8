/** @file The latest log events of a job, from the JobManager and the TaskManagers. */

/** @import {JobDetail, JobLog, LogEvent} from "../../api/types.js" */

import * as api from "../../api/resources.js";
import { card, command } from "../../components/layout.js";
import { loaded, notice } from "../../components/status.js";
import { choiceFilter, pager, pageRange, table, textFilter } from "../../components/table.js";
import { h } from "../../core/dom.js";
import { label, timestamp, weir } from "../../core/format.js";
import { parameter } from "../../core/route.js";

/** @type {Record<string, string>} */
const TONES = { ERROR: "bad", WARN: "warn" };

/** @param {JobDetail} detail */
export function logTab({ job }) {
  const filters = [
    textFilter("search", "Filter events"),
    choiceFilter("level", "Level", { "All levels": "", "Warnings and errors": "warn" }),
  ];
  return card(
    "Log",
    filters,
    h("div", {}, loaded(api.jobLog(job.id), events)),
    h("footer", {}, command(weir("job", "log", job.id))),
  );
}

/** @param {JobLog} log */
function events(log) {
  const search = parameter("search").toLowerCase();
  const shown = log.events
    .filter(({ level }) => !parameter("level") || level in TONES)
    .filter((event) => `${event.node} ${event.message} ${fieldText(event)}`.toLowerCase().includes(search))
    .reverse();
  const notices = log.nodes.flatMap(({ name, failure }) =>
    failure ? [notice("warn", `${name} did not respond, so its events are missing.`, failure.message)] : [],
  );
  if (log.redacted)
    notices.push(notice("neutral", "Details are shown only to developers who may read the job's input."));
  const { offset, limit } = pageRange();
  return [
    notices.length > 0 && h("div.padded.stack", {}, notices),
    table(
      shown.slice(offset, offset + limit),
      [
        ["Time", (event) => timestamp(event.at_us / 1000)],
        ["Level", ({ level }) => h("span.badge", { class: TONES[level] ?? "neutral" }, label(level))],
        ["Process", (event) => event.node],
        ["Event", (event) => [event.message, h("small", {}, fieldText(event))], "prose"],
      ],
      {
        ifEmpty: log.events.length > 0 ? "No event matches the filter." : "No process has retained events of this job.",
      },
    ),
    pager(shown.length),
  ];
}

/** @param {LogEvent} event */
function fieldText({ fields }) {
  return Object.entries(fields)
    .flatMap(([name, value]) => (value ? [`${name}=${value}`] : []))
    .join(" ");
}
