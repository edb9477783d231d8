/** @file The resources that pages read, with their types and refresh intervals. */

/** @import * as Api from "./types.js" */
/** @import {Resource} from "./polling.js" */
/** @import {Parameters} from "../core/route.js" */

import { encodePath } from "../core/route.js";
import { request, requestEvents } from "./client.js";
import { poll } from "./polling.js";

const FAST_MS = 2000;
const NORMAL_MS = 5000;
const SLOW_MS = 30_000;
const ONCE = Infinity;
const HISTORY_SAMPLES_MAX = 120;
const PREVIEW_RECORDS = 20;

/**
 * @template T
 * @param {number} intervalMs
 * @param {string[]} path
 * @param {Parameters} [filter]
 * @returns {Resource<T>}
 */
function get(intervalMs, path, filter) {
  const url = encodePath(path, filter);
  return poll(url, intervalMs, (signal) => request(url, { signal }));
}

/** @type {() => Resource<Api.Identity>} */
export const identity = () => get(NORMAL_MS, ["whoami"]);
/** @type {() => Resource<Api.Overview>} */
export const overview = () => get(NORMAL_MS, ["overview"]);
/** @type {() => Resource<Api.Cluster>} */
export const cluster = () => get(NORMAL_MS, ["cluster"]);
/** @type {() => Resource<Api.List<Api.Member>>} */
export const members = () => get(NORMAL_MS, ["members"]);
/** @type {(filter: Parameters) => Resource<Api.List<Api.Job>>} */
export const jobs = (filter) => get(NORMAL_MS, ["jobs"], filter);
/** @type {(id: string) => Resource<Api.JobDetail>} */
export const jobOnce = (id) => get(ONCE, ["jobs", id]);
/** @type {(id: string) => Resource<Api.List<Api.JobVersion>>} */
export const jobVersions = (id) => get(NORMAL_MS, ["jobs", id, "versions"]);
/** @type {(id: string) => Resource<Api.JobLog>} */
export const jobLog = (id) => get(NORMAL_MS, ["jobs", id, "log"]);
/** @type {(id: string) => Resource<Api.JobUpdate>} */
export const jobUpdate = (id) => get(FAST_MS, ["jobs", id, "update"]);
/** @type {(filter: Parameters) => Resource<Api.List<Api.Snapshot>>} */
export const snapshots = (filter) => get(NORMAL_MS, ["snapshots"], filter);
/** @type {(id: string) => Resource<Api.Snapshot>} */
export const snapshot = (id) => get(NORMAL_MS, ["snapshots", id]);
/** @type {(id: string) => Resource<Api.List<Api.StateTable>>} */
export const stateTables = (id) => get(ONCE, ["snapshots", id, "tables"]);
/** @type {(filter: Parameters) => Resource<Api.List<Api.Quota>>} */
export const quotas = (filter) => get(SLOW_MS, ["quotas"], filter);
/** @type {(filter: Parameters) => Resource<Api.List<Api.Stream>>} */
export const streams = (filter) => get(NORMAL_MS, ["streams"], filter);
/** @type {(name: string) => Resource<Api.Stream>} */
export const stream = (name) => get(NORMAL_MS, ["streams", ...name.split("/")]);
/** @type {(name: string) => Resource<Api.List<Api.Pin>>} */
export const pins = (name) => get(SLOW_MS, ["streams", ...name.split("/"), "pins"]);
/** @type {(filter: Parameters) => Resource<Api.List<Api.Group>>} */
export const groups = (filter) => get(NORMAL_MS, ["groups"], filter);
/** @type {(filter: Parameters) => Resource<Api.List<Api.MaterializedTable>>} */
export const materializedTables = (filter) => get(NORMAL_MS, ["materialized-tables"], filter);
/** @type {(namespace: string, name: string) => Resource<Api.MaterializedTableDetail>} */
export const materializedTable = (namespace, name) => get(NORMAL_MS, ["materialized-tables", name], { namespace });

/**
 * Returns the rows of a SHOW or DESCRIBE statement, again whenever `version` changes. Unlike the routes for tables, a
 * statement also sees the temporary tables of its session.
 * @param {{sql: string, namespace: string, session: Api.Completion["session"] | undefined}} statement
 * @param {number} version
 * @returns {Resource<Api.Completion["objects"]>}
 */
export function shown(statement, version) {
  return poll(`statement ${statement.namespace} ${version} ${statement.sql}`, ONCE, async (signal) => {
    const objects = [];
    for await (const event of requestEvents("statements", { body: statement, signal })) {
      if (event.type === "done") objects.push(...event.objects);
    }
    return objects;
  });
}

/**
 * Reads the newest committed records of a stream, again whenever `version` changes.
 * @param {string} name
 * @param {number} partitions
 * @param {string} version
 * @returns {Resource<Api.StreamRecord[]>}
 */
export function newestRecords(name, partitions, version) {
  const range = { tail: Math.ceil(PREVIEW_RECORDS / partitions), limit: 2 * PREVIEW_RECORDS };
  const url = encodePath(["streams", ...name.split("/"), "records"], range);
  return poll(`${url} ${version}`, ONCE, async (signal) => {
    const records = [];
    for await (const event of requestEvents(url, { signal })) {
      if (event.type === "records") records.push(...event.records);
    }
    return records;
  });
}

/**
 * Explains a snapshot. This queries every process, so it is not repeated for a snapshot that has ended.
 * @param {Api.Snapshot} subject
 * @returns {Resource<Api.Explanation>}
 */
export function explanation({ id, state, ended_at_ms }) {
  const url = encodePath(["snapshots", id, "explanation"]);
  return poll(`${url} ${state}`, ended_at_ms ? ONCE : NORMAL_MS, (signal) => request(url, { signal }));
}

/**
 * Describes a job with its history. Only new samples are fetched.
 * @param {string} id
 */
export function job(id) {
  return poll(`job ${id}`, FAST_MS, async (signal, /** @type {Api.JobDetail | undefined} */ previous) => {
    const known = previous?.diagnosis;
    const since = String(known?.history.at(-1)?.at_ms ?? 0);
    /** @type {Api.JobDetail} */
    const detail = await request(encodePath(["jobs", previous?.job.id ?? id], { history_since_ms: since }), { signal });
    if (detail.diagnosis && known) {
      prependHistory(detail.diagnosis, known);
      for (const operator of detail.diagnosis.operators) {
        prependHistory(
          operator,
          known.operators.find((other) => other.id === operator.id),
        );
      }
    }
    return detail;
  });
}

/**
 * @param {{history: Api.Sample[]}} current
 * @param {{history: Api.Sample[]}} [previous]
 */
function prependHistory(current, previous) {
  current.history = [...(previous?.history ?? []), ...current.history].slice(-HISTORY_SAMPLES_MAX);
}
