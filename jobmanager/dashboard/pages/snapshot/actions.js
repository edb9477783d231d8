/** @file The actions on a snapshot. */

/** @import {Snapshot} from "../../api/types.js" */
/** @import {Action} from "../../components/action.js" */

import { request } from "../../api/client.js";
import * as api from "../../api/resources.js";
import { actionButton } from "../../components/action.js";
import { notice } from "../../components/status.js";
import { h } from "../../core/dom.js";
import { bytes, weir } from "../../core/format.js";
import { encodePath, href } from "../../core/route.js";
import { diffReport, restoreReport, verificationReport } from "./reports.js";

/** @param {Snapshot} snapshot */
export function snapshotActions(snapshot) {
  if (["QUEUED", "IN_PROGRESS"].includes(snapshot.state)) return actionButton(cancel(snapshot));
  if (snapshot.state === "FAILED") return actionButton(remove(snapshot));
  return [
    h("a.button", { href: href(["sql", snapshot.id]) }, "Query state"),
    ...[verify, compare, planRestore, pin, remove].map((action) => actionButton(action(snapshot))),
  ];
}

/**
 * @param {Snapshot} snapshot
 * @returns {Action}
 */
function verify({ id }) {
  return {
    title: "Verify",
    description: `Reads every file of ${id} and compares it with its checksums.`,
    command: () => weir("snapshots", "verify", id),
    run: async (_, key) => verificationReport(await request(`snapshots/${id}/verify`, { method: "POST", key })),
  };
}

/**
 * @param {Snapshot} snapshot
 * @returns {Action}
 */
function compare({ id, job, triggered_at_ms }) {
  const suggestions = () =>
    api
      .snapshots({ job, state: "COMPLETED", until_ms: triggered_at_ms, limit: 20 })
      .data?.items.map((other) => other.id) ?? [];
  return {
    title: "Compare",
    description: `Counts the state rows that were added, removed or changed between an earlier snapshot and ${id}.`,
    fields: [{ name: "from", title: "Id or name of the earlier snapshot", required: true, suggestions }],
    command: ({ from }) => weir("snapshots", "diff", from || "FROM", id),
    run: async ({ from }) => diffReport(await request(encodePath(["snapshots", from, "diff", id]))),
  };
}

/**
 * @param {Snapshot} snapshot
 * @returns {Action}
 */
function planRestore({ id, query, namespace, parallelism, job_name }) {
  return {
    title: "Plan restore",
    description: `Shows what would happen if this script resumed from ${id}. No job is started.`,
    fields: [
      { name: "sql", title: "Script (job.sql)", type: "script", initial: query ?? "", required: true },
      { name: "subtasks", title: "Parallelism", type: "number", initial: String(parallelism), required: true },
      { name: "discard", title: "Discard state that matches no operator", type: "checkbox" },
    ],
    command: ({ subtasks, discard }) =>
      weir(
        "run",
        "--plan",
        "-s",
        id,
        "-p",
        subtasks,
        discard && "-n",
        `--name=${job_name}`,
        `--namespace=${namespace}`,
        "job.sql",
      ),
    run: async ({ sql, subtasks, discard }) => {
      const body = {
        sql,
        name: job_name,
        namespace,
        restore_from: id,
        parallelism: Number(subtasks),
        allow_non_restored_state: Boolean(discard),
      };
      return restoreReport(await request("restore-plans", { body }));
    },
  };
}

/**
 * @param {Snapshot} snapshot
 * @returns {Action}
 */
function pin({ id, pinned }) {
  return {
    title: pinned ? "Unpin" : "Pin",
    description: "A pinned snapshot is protected from automatic deletion.",
    command: () => weir("snapshots", pinned ? "unpin" : "pin", id),
    run: async (_, key) => {
      await request(`snapshots/${id}`, { method: "PATCH", body: { pinned: !pinned }, key });
      return notice("good", `The snapshot is ${pinned ? "unpinned" : "pinned"}.`);
    },
  };
}

/**
 * @param {Snapshot} snapshot
 * @returns {Action}
 */
function cancel({ id }) {
  return {
    title: "Cancel snapshot",
    description: `Aborts ${id} and deletes its files.`,
    isDestructive: true,
    command: () => weir("snapshots", "cancel", id),
    run: async (_, key) => {
      await request(`snapshots/${id}/cancel`, { method: "POST", key });
      return notice("good", "The snapshot is cancelled.");
    },
  };
}

/**
 * @param {Snapshot} snapshot
 * @returns {Action}
 */
function remove({ id }) {
  return {
    title: "Delete",
    description: `Deletes ${id} and its files. This cannot be undone.`,
    isDestructive: true,
    fields: [
      { name: "force", title: "Delete it even if it is pinned or is its job's last usable snapshot", type: "checkbox" },
    ],
    command: ({ force }) => weir("snapshots", "delete", id, force && "--force"),
    run: async ({ force }, key) => {
      /** @type {{bytes_freed: number}} */
      const removal = await request(encodePath(["snapshots", id], { force: Boolean(force) }), {
        method: "DELETE",
        key,
      });
      return notice("good", `The snapshot is deleted, which freed ${bytes(removal.bytes_freed)}.`);
    },
  };
}
