/** @file A job's script with its settings and versions, and the actions that deploy an edited script. */

/** @import {Job, JobDetail, JobUpdate, JobVersion} from "../../api/types.js" */
/** @import {Action} from "../../components/action.js" */

import { request } from "../../api/client.js";
import * as api from "../../api/resources.js";
import { actionButton } from "../../components/action.js";
import { card, facts, link, stack } from "../../components/layout.js";
import { badge, errorNotice, loaded, notice, stateBadge } from "../../components/status.js";
import { table } from "../../components/table.js";
import { h } from "../../core/dom.js";
import { count, label, plural, timestamp, weir } from "../../core/format.js";
import { redraw } from "../../core/redraw.js";
import { editor } from "../sql/editor.js";

/** @typedef {{job: string, sql: string, options: Record<string, string>}} Draft */

const FROM_NOW = { name: "fromNow", title: "Keep all compatible state, and apply the edit to new rows only" };
const DISCARD = { name: "discard", title: "Discard state that matches no operator" };

/**
 * The script that is being edited. It is not stored, because it can contain secrets.
 * @type {Draft | null}
 */
let draft = null;

/** @param {Draft | null} next */
function setDraft(next) {
  draft = next;
  redraw();
}

/** @param {JobDetail} detail */
export function scriptTab(detail) {
  const { job } = detail;
  return loaded(api.jobVersions(job.id), ({ items: versions }) => {
    const { sql, options } = versions[0];
    const script = draft?.job === job.id ? draft : { job: job.id, sql, options };
    const tools = [
      script === draft && h("button.quiet", { onclick: () => setDraft(null) }, "Discard edits"),
      ...deployActions(detail, script).map(actionButton),
    ];
    return stack(
      updateCard(job),
      card("Script", tools, editor(script.sql, { onChange: (text) => setDraft({ ...script, sql: text }), onRun() {} })),
      card("Settings", null, facts({ "parallelism.default": String(job.parallelism), ...script.options })),
      versionCard(job, versions),
    );
  });
}

/**
 * @param {JobDetail} detail
 * @param {Draft} script
 */
function deployActions({ job }, script) {
  if (!job.ended_at_ms) return [update(job, script, true), update(job, script, false)];
  return job.state === "FINISHED" ? [] : [planResume(job, script), resume(job, script)];
}

/** @param {Job} job */
function updateCard(job) {
  // A viewer may not read the update, and a job may never have had one.
  const latest = api.jobUpdate(job.id).data;
  if (!latest) return null;
  const isActive = ["SAVING", "REBUILDING", "SWITCHING"].includes(latest.state);
  const progress =
    latest.records_total > 0 && `${count(latest.records_read)} of ${plural(latest.records_total, "record")}`;
  const tools = [h("small", {}, progress), stateBadge(latest.state), isActive && actionButton(cancelUpdate(job))];
  return card(`Update ${latest.number}`, tools, updateReport(latest));
}

/** @param {JobUpdate} plan */
function updateReport({ failure, warnings, steps }) {
  return [
    failure && h("div.padded", {}, errorNotice(failure)),
    ...warnings.map((warning) => h("div.padded", {}, notice("warn", warning))),
    table(steps, [
      ["Operator", (step) => step.operator, "prose"],
      ["Action", (step) => label(step.action)],
      ["Detail", (step) => step.detail, "prose"],
    ]),
  ];
}

/**
 * @param {Job} job
 * @param {JobVersion[]} versions Newest first.
 */
function versionCard(job, versions) {
  const canRollBack = !job.ended_at_ms && versions.length > 1;
  const load = (/** @type {JobVersion} */ { sql, options }) =>
    h("button.quiet", { onclick: () => setDraft({ job: job.id, sql, options }) }, "Open in the editor");
  return card(
    "Versions",
    canRollBack && [rollBack(job, true), rollBack(job, false)].map(actionButton),
    table(versions, [
      ["Version", (version) => version.number, "number"],
      ["Since", (version) => timestamp(version.since_ms)],
      ["Cause", (version) => label(version.cause)],
      ["Script", (version) => (version === versions[0] ? badge("good", "Current") : load(version))],
    ]),
  );
}

/** @param {Draft} script */
function settingFlags({ options }) {
  return Object.entries(options).map(([key, value]) => `--set=${key}=${value}`);
}

/**
 * @param {Job} job
 * @param {Draft} script
 * @param {boolean} isPlan
 * @returns {Action}
 */
function update(job, script, isPlan) {
  return {
    title: isPlan ? "Plan update" : "Update job",
    description: isPlan
      ? "Shows what an update to this script (job.sql) would keep, rebuild and correct. Nothing is changed."
      : `Replaces the script of ${job.name} with this one (job.sql).`,
    fields: [{ ...FROM_NOW, type: "checkbox" }],
    command: ({ fromNow }) =>
      weir("update", job.id, "job.sql", isPlan ? "--plan" : "-d", fromNow && "--from-now", ...settingFlags(script)),
    run: async ({ fromNow }, key) => {
      const body = { sql: script.sql, options: script.options, plan_only: isPlan, from_now: Boolean(fromNow) };
      return outcome(await request(`jobs/${job.id}/update`, { body, key }));
    },
  };
}

/**
 * @param {Job} job
 * @param {boolean} isPlan
 * @returns {Action}
 */
function rollBack(job, isPlan) {
  return {
    title: isPlan ? "Plan rollback" : "Roll back",
    description: isPlan
      ? "Shows what a return to the previous version would keep, rebuild and correct. Nothing is changed."
      : `Returns ${job.name} to its previous version.`,
    fields: [{ ...FROM_NOW, type: "checkbox" }],
    command: ({ fromNow }) => weir("update", job.id, "--rollback", isPlan ? "--plan" : "-d", fromNow && "--from-now"),
    run: async ({ fromNow }, key) => {
      const body = { plan_only: isPlan, from_now: Boolean(fromNow) };
      return outcome(await request(`jobs/${job.id}/rollback`, { body, key }));
    },
  };
}

/** @param {JobUpdate} plan */
function outcome(plan) {
  const title = plan.state === "PLANNED" ? "The update would be accepted." : `Update ${plan.number} has started.`;
  return [notice("good", title), ...updateReport(plan)];
}

/**
 * @param {Job} job
 * @returns {Action}
 */
function cancelUpdate(job) {
  return {
    title: "Cancel update",
    description: `Returns ${job.name} to the version that ran before the update.`,
    command: () => weir("update", job.id, "--cancel"),
    run: async (_, key) => {
      await request(`jobs/${job.id}/update`, { method: "DELETE", key });
      return notice("good", "The update is cancelled.");
    },
  };
}

/**
 * @param {Job} job
 * @param {Draft} script
 * @returns {Action}
 */
function planResume(job, script) {
  const flags = ["job.sql", ...settingFlags(script)];
  return {
    title: "Plan resume",
    description: `Checks whether ${job.name} would resume with this script (job.sql). No job is started.`,
    fields: [DISCARD, FROM_NOW].map((field) => ({ ...field, type: "checkbox" })),
    command: ({ discard, fromNow }) =>
      weir("resume", job.id, "--plan", discard && "-n", fromNow && "--from-now", ...flags),
    run: async ({ discard, fromNow }) => {
      const consent = { allow_non_restored_state: Boolean(discard), from_now: Boolean(fromNow) };
      const body = { sql: script.sql, options: script.options, plan_only: true, ...consent };
      /** @type {{warnings: string[]}} */
      const { warnings } = await request(`jobs/${job.id}/resume`, { body });
      return [notice("good", "The resume would be accepted."), ...warnings.map((warning) => notice("warn", warning))];
    },
  };
}

/**
 * Resumes a job with its own plan, or with a script.
 * @param {Job} job
 * @param {Draft} [script]
 * @returns {Action}
 */
export function resume(job, script) {
  const scriptArguments = script ? ["job.sql", ...settingFlags(script)] : [];
  return {
    title: script ? "Resume with this script" : "Resume job",
    description: `Continues ${job.name} from its newest usable snapshot, as a new job with the same name.`,
    fields: (script ? [DISCARD, FROM_NOW] : [DISCARD]).map((field) => ({ ...field, type: "checkbox" })),
    command: ({ discard, fromNow }) =>
      weir("resume", job.id, "-d", discard && "-n", fromNow && "--from-now", ...scriptArguments),
    run: async ({ discard, fromNow }, key) => {
      const consent = { allow_non_restored_state: Boolean(discard), from_now: Boolean(fromNow) };
      const body = { sql: script?.sql, options: script?.options, ...consent };
      /** @type {{id: string, warnings: string[]}} */
      const successor = await request(`jobs/${job.id}/resume`, { body, key });
      return notice("good", "The job is resumed.", ...successor.warnings, link(["jobs", successor.id], "Open the job"));
    },
  };
}
