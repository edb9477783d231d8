/** @file The catalogue of checkpoints and savepoints. The server filters, sorts and pages it. */

/** @import {Snapshot} from "../../api/types.js" */

import * as api from "../../api/resources.js";
import { card, link, pageHeader, stack } from "../../components/layout.js";
import { badge, loaded, stateBadge } from "../../components/status.js";
import { choiceFilter, pager, pageRange, table, textFilter } from "../../components/table.js";
import { h } from "../../core/dom.js";
import { bytes, duration, timestamp } from "../../core/format.js";
import { parameter } from "../../core/route.js";

export function cataloguePage() {
  const filter = Object.fromEntries(["job", "owner", "kind", "state", "sort"].map((name) => [name, parameter(name)]));
  const snapshots = api.snapshots({ ...filter, ...pageRange() });
  const filters = [
    textFilter("job", "Job name or id"),
    textFilter("owner", "Owner"),
    choiceFilter("kind", "Kind", { "All kinds": "", Savepoints: "savepoint", Checkpoints: "checkpoint" }),
    choiceFilter("state", "State", {
      "All states": "",
      Completed: "COMPLETED",
      "In progress": "QUEUED,IN_PROGRESS,COMMITTING",
      Failed: "FAILED",
      Unusable: "DAMAGED,UNRESTORABLE,INPUT_LOST,OUTPUT_LOST",
    }),
    choiceFilter("sort", "Order", { Newest: "", Largest: "bytes", Slowest: "duration" }),
  ];
  const list =
    snapshots.error?.code === "NOT_FOUND" ? snapshotTable([]) : loaded(snapshots, ({ items }) => snapshotTable(items));
  return stack(
    pageHeader("Snapshots", { subtitle: "Checkpoints and savepoints, including those that failed or were rejected." }),
    card("Catalogue", filters, list, pager(snapshots.data?.total)),
  );
}

/** @param {Snapshot[]} snapshots */
export function snapshotTable(snapshots) {
  return table(
    snapshots,
    [
      [
        "Snapshot",
        ({ id, name, kind }) => [link(["snapshots", id], name || id), h("small", {}, kind, name && ` · ${id}`)],
      ],
      [
        "State",
        (row) => [...snapshotStatus(row), h("small.problem.bad", {}, row.failure?.message ?? row.unrestorable)],
        "prose",
      ],
      ["Job", (row) => [link(["jobs", row.job], row.job_name), h("small", {}, row.namespace)]],
      ["Owner", (row) => row.owner],
      ["Triggered", (row) => timestamp(row.triggered_at_ms)],
      ["Duration", snapshotDuration, "number"],
      ["Size", (row) => bytes(row.bytes), "number"],
    ],
    { key: (row) => row.id, ifEmpty: "No snapshots found." },
  );
}

/** @param {Snapshot} snapshot */
export function snapshotStatus({ state, pinned }) {
  return [stateBadge(state), " ", pinned && badge("violet", "Pinned")];
}

/** @param {Snapshot} snapshot */
export function snapshotDuration({ triggered_at_ms, ended_at_ms }) {
  return duration(ended_at_ms ? ended_at_ms - triggered_at_ms : null);
}
