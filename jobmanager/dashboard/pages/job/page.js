/** @file The page of a job: its diagnosis first, then its figures and tabs. */

/** @import {Failure, JobDetail} from "../../api/types.js" */

import * as api from "../../api/resources.js";
import { card, command, empty, link, pageHeader, stack, stats, tabs } from "../../components/layout.js";
import { errorNotice, findingNotice, loaded, notice, stateBadge } from "../../components/status.js";
import { table } from "../../components/table.js";
import { h } from "../../core/dom.js";
import { bytes, compact, count, duration, MISSING, plural, rate, timestamp, weir } from "../../core/format.js";
import { href } from "../../core/route.js";
import { snapshotTable } from "../snapshot/catalogue.js";
import { phaseTimeline } from "../snapshot/phases.js";
import { jobActions } from "./actions.js";
import { dataflowTab } from "./dataflow.js";
import { logTab } from "./log.js";
import { scriptTab } from "./script.js";

/** @param {string} id */
export function jobPage(id, tabName = "dataflow") {
  return loaded(api.job(id), (detail) => {
    const { job } = detail;
    const views = [
      { name: "dataflow", title: "Dataflow", view: dataflowTab },
      { name: "script", title: "Script", view: scriptTab },
      { name: "checkpoints", title: "Checkpoints", view: checkpointsTab },
      { name: "failures", title: `Failures (${count(detail.failures_total)})`, view: failuresTab },
      { name: "log", title: "Log", view: logTab },
      { name: "plan", title: "Plan", view: planTab },
    ];
    const current = views.find(({ name }) => name === tabName) ?? views[0];
    const subtitle = [
      `Namespace ${job.namespace} · owner ${job.owner} · parallelism ${job.parallelism}`,
      ` · submitted ${timestamp(job.submitted_at_ms)}`,
      job.restored_from && h("span", {}, " · restored from ", link(["snapshots", job.restored_from])),
    ];
    return stack(
      pageHeader(job.name, { status: stateBadge(job.state), subtitle, actions: jobActions(job) }),
      h(
        "section.stack",
        { "aria-label": "Diagnosis" },
        findings(detail),
        failedSavepoint(detail),
        detail.output_error && errorNotice(detail.output_error),
        detail.remedy && notice("accent", "Next step", detail.remedy),
      ),
      summary(detail),
      recommendedParallelism(detail),
      tabs(
        "Job",
        views.map(({ name, title }) => ({ title, path: ["jobs", id, name], isCurrent: name === current.name })),
      ),
      h("div", { key: current.name }, current.view(detail)),
      command(weir("job", "show", job.id)),
    );
  });
}

/** @param {JobDetail} detail */
function findings({ job, diagnosis }) {
  const found = diagnosis?.findings.map(findingNotice) ?? [];
  if (job.state === "FAILED" && job.failure) return errorNotice(job.failure);
  if (job.ended_at_ms) {
    const waits = job.waiting_for.map((wait) => `The JobManager still waits for ${wait}.`);
    return [notice("neutral", `The job ended at ${timestamp(job.ended_at_ms)}.`, ...waits), ...found];
  }
  if (found.length > 0) return found;
  if (job.state !== "RUNNING") return notice("neutral", `The job is ${job.state.toLowerCase()}.`, ...job.waiting_for);
  return diagnosis?.history.length
    ? notice("good", "No problems found in the dataflow.")
    : notice("neutral", "Collecting samples…");
}

/** @param {JobDetail} detail */
function recommendedParallelism({ job, recommendation }) {
  if (!recommendation) return null;
  const { parallelism, message, automatic } = recommendation;
  const title = `Recommended parallelism: ${parallelism}${automatic ? ", applied automatically" : ""}`;
  return notice(parallelism === job.parallelism ? "neutral" : "accent", title, message);
}

/** @param {JobDetail} detail */
function failedSavepoint({ snapshots }) {
  const latest = snapshots.find(({ kind }) => kind === "savepoint");
  return (
    latest?.failure &&
    notice(
      "bad",
      `The latest savepoint failed: ${latest.failure.message}`,
      link(["snapshots", latest.id], `Explain ${latest.id}`),
    )
  );
}

/** @param {JobDetail} detail */
function summary({ job, diagnosis }) {
  const now = diagnosis?.measurements;
  const totals = diagnosis?.totals;
  const health = job.checkpoint_health;
  return stats([
    ["Read", rate(now?.rows_in_per_second), totals && plural(totals.rows_in, "row")],
    ["Written", rate(now?.rows_out_per_second), totals && plural(totals.rows_out, "row")],
    ["Lag", compact(now?.lag), "unread records"],
    ["Watermark delay", duration(now?.watermark_delay_ms), totals && plural(totals.late_rows, "late row")],
    ["State", bytes(now && now.state_bytes + now.disk_bytes), now && `${bytes(now.disk_bytes)} on disk`],
    ["Checkpoint age", duration(health?.last_completed_age_ms), health?.last_completed],
  ]);
}

/** @param {JobDetail} detail */
function checkpointsTab({ job, snapshots, chains }) {
  const latest = snapshots.find(({ timings, ended_at_ms }) => ended_at_ms && timings.length > 0);
  const all = h("a", { href: href(["snapshots"], { job: job.id }) }, "Show all");
  return stack(latest && phaseTimeline(latest, chains), card("Recent snapshots", all, snapshotTable(snapshots)));
}

/**
 * Groups the failures by cause, so that a restart loop reads as one problem.
 * @param {JobDetail} detail
 */
function failuresTab({ failures, failures_total, fallback }) {
  const causes = Map.groupBy(failures, ({ error }) => error?.message);
  return stack(
    fallback &&
      notice(
        "warn",
        `The job fell back to ${fallback.to}.`,
        ...fallback.passed_over.map(({ snapshot, reason }) => `${snapshot}: ${reason}`),
      ),
    failures.length === 0 && h("div.card", {}, empty("The job has not failed.")),
    failures_total > failures.length && h("small", {}, `The latest ${failures.length} failures are shown.`),
    [...causes.values()].map(causeCard),
  );
}

/** @param {Failure[]} failures */
function causeCard(failures) {
  const { error } = failures[0];
  return card(
    `${plural(failures.length, "failure")} with this cause`,
    null,
    error && h("div.padded", {}, errorNotice(error)),
    table(failures, [
      ["Time", (failure) => timestamp(failure.at_ms)],
      ["Attempt", (failure) => failure.attempt, "number"],
      ["Subtask", ({ chain_name, subtask }) => (subtask === null ? MISSING : `${chain_name} #${subtask}`), "prose"],
      ["TaskManager", (failure) => failure.task_manager || MISSING],
      [
        "Outcome",
        ({ restart_after_ms }) =>
          restart_after_ms === null ? "The job failed" : `Restart after ${duration(restart_after_ms)}`,
      ],
    ]),
  );
}

/** @param {JobDetail} detail */
function planTab({ plan }) {
  return card("Execution plan", null, h("pre.padded", {}, plan));
}
