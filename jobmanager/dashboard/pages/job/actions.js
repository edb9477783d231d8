/** @file The actions on a job. */

/** @import {Job, Snapshot} from "../../api/types.js" */
/** @import {Action} from "../../components/action.js" */

import { request } from "../../api/client.js";
import { actionButton } from "../../components/action.js";
import { link } from "../../components/layout.js";
import { errorNotice, notice } from "../../components/status.js";
import { bytes, weir } from "../../core/format.js";
import { resume } from "./script.js";

/** @param {Job} job */
export function jobActions(job) {
  if (job.ended_at_ms) return job.state === "FINISHED" ? [] : [actionButton(resume(job))];
  return [savepoint, checkpoint, rescale, stop, suspend, cancel].map((action) => actionButton(action(job)));
}

/**
 * @param {string} path
 * @param {object} body
 * @param {string} key
 */
async function takeSnapshot(path, body, key) {
  /** @type {Snapshot} */
  const taken = await request(path, { body, key });
  const details = link(["snapshots", taken.id]);
  return taken.failure
    ? errorNotice(taken.failure, details)
    : notice("good", `The ${taken.kind} is complete (${bytes(taken.bytes)}).`, details);
}

/**
 * @param {Job} job
 * @returns {Action}
 */
function savepoint(job) {
  return {
    title: "Take savepoint",
    description: `Saves the state of ${job.name}. The job keeps running.`,
    fields: [
      { name: "name", title: "Name (optional)" },
      { name: "pin", title: "Protect it from automatic deletion", type: "checkbox" },
    ],
    command: ({ name, pin }) => weir("savepoint", job.id, name && `--name=${name}`, pin && "--pin"),
    run: ({ name, pin }, key) =>
      takeSnapshot(`jobs/${job.id}/savepoints`, { name: name || undefined, pinned: Boolean(pin) }, key),
  };
}

/**
 * @param {Job} job
 * @returns {Action}
 */
function checkpoint(job) {
  return {
    title: "Take checkpoint",
    description: `Takes a checkpoint of ${job.name} now, which also commits its exactly-once output.`,
    command: () => weir("checkpoint", job.id),
    run: (_, key) => takeSnapshot(`jobs/${job.id}/checkpoints`, {}, key),
  };
}

/**
 * @param {Job} job
 * @returns {Action}
 */
function rescale(job) {
  return {
    title: "Rescale",
    description: `Takes a checkpoint and restarts ${job.name} from it with another parallelism.`,
    fields: [
      { name: "parallelism", title: "Parallelism", type: "number", initial: String(job.parallelism), required: true },
    ],
    command: ({ parallelism }) => weir("rescale", job.id, "-d", "-p", parallelism),
    run: async ({ parallelism }, key) => {
      await request(`jobs/${job.id}/rescale`, { body: { parallelism: Number(parallelism) }, key });
      return notice("good", `The parallelism is set to ${parallelism}.`);
    },
  };
}

/**
 * @param {Job} job
 * @returns {Action}
 */
function stop(job) {
  return {
    title: "Stop job",
    description: `Takes a savepoint and stops ${job.name}. A new job can resume from the savepoint.`,
    fields: [{ name: "drain", title: "Drain: fire all open windows first", type: "checkbox" }],
    command: ({ drain }) => weir("stop", job.id, drain && "--drain"),
    run: ({ drain }, key) => takeSnapshot(`jobs/${job.id}/stop`, { drain: Boolean(drain) }, key),
  };
}

/**
 * @param {Job} job
 * @returns {Action}
 */
function suspend(job) {
  return {
    title: "Suspend job",
    description: `Ends ${job.name} immediately, and retains its latest checkpoint, from which it can be resumed.`,
    command: () => weir("suspend", job.id),
    run: async (_, key) => {
      await request(`jobs/${job.id}/suspend`, { method: "POST", key });
      return notice("good", "The job is suspended.");
    },
  };
}

/**
 * @param {Job} job
 * @returns {Action}
 */
function cancel(job) {
  return {
    title: "Cancel job",
    description: `Stops ${job.name} immediately, without a savepoint. Its checkpoints are deleted unless the job retains them.`,
    isDestructive: true,
    command: () => weir("cancel", job.id),
    run: async (_, key) => {
      await request(`jobs/${job.id}/cancel`, { body: {}, key });
      return notice("good", "The job is cancelled.");
    },
  };
}
