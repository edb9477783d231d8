/** @file The page of a snapshot: the explanation of its outcome, its lineage, its holders and its quotas. */

/** @import {Explanation, Snapshot} from "../../api/types.js" */
/** @import {Content} from "../../core/dom.js" */

import * as api from "../../api/resources.js";
import { card, command, facts, link, pageHeader, stack } from "../../components/layout.js";
import { errorNotice, loaded, notice } from "../../components/status.js";
import { table } from "../../components/table.js";
import { h } from "../../core/dom.js";
import { bytes, count, duration, label, timestamp, weir } from "../../core/format.js";
import { quotaBars } from "../quotas.js";
import { snapshotActions } from "./actions.js";
import { snapshotDuration, snapshotStatus } from "./catalogue.js";
import { phaseTimeline } from "./phases.js";

const ANCESTORS_MAX = 5;

/**
 * A checkpoint is often replaced within seconds. Its page remains readable after that.
 * @type {Snapshot | undefined}
 */
let lastSeen;

/** @param {string} id */
export function snapshotPage(id) {
  const resource = api.snapshot(id);
  if (resource.data) lastSeen = resource.data;
  const isGone = resource.error?.code === "NOT_FOUND";
  const gone =
    isGone &&
    notice(
      "warn",
      "This snapshot is not in the catalogue.",
      "It may have been deleted, or replaced by a newer checkpoint.",
    );
  if (isGone && lastSeen?.id !== id) return stack(pageHeader(id), gone);
  return loaded(isGone ? { data: lastSeen } : resource, (snapshot) => {
    const explanation = api.explanation(snapshot);
    const subtitle = [`${label(snapshot.kind)} ${snapshot.id} of `, link(["jobs", snapshot.job], snapshot.job_name)];
    return stack(
      pageHeader(snapshot.name || snapshot.id, {
        status: !isGone && snapshotStatus(snapshot),
        subtitle,
        actions: !isGone && snapshotActions(snapshot),
      }),
      h("section.stack", { "aria-label": "Explanation" }, gone, outcome(snapshot, explanation.data)),
      h(
        "div.columns",
        {},
        detailCard(snapshot),
        stack(lineageCard(snapshot), holderCard(snapshot), quotaCard(snapshot)),
      ),
      snapshot.timings.length > 0 && phaseTimeline(snapshot, api.jobOnce(snapshot.job).data?.chains ?? []),
      card("Events", null, loaded(explanation, events)),
      command(weir("snapshots", "explain", snapshot.id)),
    );
  });
}

/**
 * @param {Snapshot} snapshot
 * @param {Explanation | undefined} explanation
 */
function outcome({ state, failure, verified, unrestorable }, explanation) {
  if (failure && explanation) return notice("bad", explanation.summary, ...explanation.hints);
  const error = failure ?? verified?.damage;
  return [
    error && errorNotice(error),
    unrestorable && notice("bad", "This snapshot cannot be restored.", unrestorable),
    explanation && notice(state === "COMPLETED" ? "good" : "neutral", explanation.summary, ...explanation.hints),
  ];
}

/** @param {Snapshot} snapshot */
function detailCard(snapshot) {
  return card(
    "Details",
    null,
    facts({
      Owner: snapshot.owner,
      Namespace: snapshot.namespace,
      Triggered: `${timestamp(snapshot.triggered_at_ms)} (${snapshot.trigger})`,
      Duration: snapshotDuration(snapshot),
      Size: `${bytes(snapshot.bytes)}, of which ${bytes(snapshot.exclusive_bytes)} is not shared`,
      Rows: count(snapshot.rows),
      Verified: snapshot.verified ? timestamp(snapshot.verified.at_ms) : "Never",
      Labels: Object.entries(snapshot.labels)
        .map((pair) => pair.join("="))
        .join(", "),
      Note: snapshot.note,
      Directory: snapshot.directory,
    }),
  );
}

/** @param {Snapshot} snapshot */
function lineageCard(snapshot) {
  const { claim } = snapshot;
  const steps = ancestry(snapshot, ANCESTORS_MAX);
  if (claim) steps.push(["Claimed by ", link(["jobs", claim.job], claim.job_name)]);
  return card(
    "Lineage",
    null,
    h(
      "div.padded",
      {},
      h(
        "ol.lineage",
        {},
        steps.map((step) => h("li", {}, step)),
      ),
    ),
  );
}

/**
 * Lists the steps that led to a snapshot, oldest first.
 * @param {Snapshot} snapshot
 * @param {number} depth
 * @returns {Content[]}
 */
function ancestry({ id, name, kind, job, job_name, restored_from, origin }, depth) {
  const own = [`${label(kind)} `, link(["snapshots", id], name || id)];
  if (origin) return [`Imported from ${origin.snapshot} of cluster ${origin.cluster}`, own];
  const steps = [["Job ", link(["jobs", job], job_name), restored_from && " resumed from it"], own];
  if (!restored_from) return steps;
  const parent = depth > 0 && api.snapshot(restored_from).data;
  return [...(parent ? ancestry(parent, depth - 1) : [`Snapshot ${restored_from}`]), ...steps];
}

/** @param {Snapshot} snapshot */
function holderCard({ holders, pinned }) {
  const lines = [...holders, ...(pinned ? ["A pin protects it from automatic deletion."] : [])];
  return card(
    "Held by",
    null,
    h(
      "div.padded.prose",
      {},
      lines.length > 0 ? lines.map((line) => h("p", {}, line)) : h("p.muted", {}, "Nothing depends on this snapshot."),
    ),
  );
}

/** @param {Snapshot} snapshot */
function quotaCard({ namespace, owner, job_name }) {
  const levels = [`job:${namespace}/${job_name}`, `namespace:${namespace}`];
  if (api.identity().data?.roles.some((role) => role === "admin" || role.endsWith(":*")))
    levels.push(`owner:${owner}`, "cluster");
  const quotas = levels.flatMap((level) => api.quotas({ level }).data?.items ?? []);
  const sections = quotas.flatMap((quota) => {
    const bars = quotaBars(quota, ["savepoints", "retained_checkpoints", "bytes", "age"]);
    return bars.length > 0 ? [h("div.field.prose", {}, h("small", {}, quota.level), bars)] : [];
  });
  return card(
    "Quotas",
    link(["quotas"], "Show all"),
    h("div.padded.stack", {}, sections.length > 0 ? sections : h("p.muted", {}, "No storage limits found.")),
  );
}

/** @param {Explanation} explanation */
function events({ steps, timeline, nodes }) {
  return [
    steps.length > 0 &&
      table(steps, [
        ["Step", (step) => label(step.name)],
        ["Time since the previous step", (step) => duration(step.took_us / 1000), "number"],
      ]),
    h(
      "details",
      {},
      h("summary.padded", {}, `Log events of all processes (${timeline.length})`),
      table(timeline, [
        ["After", (event) => duration((event.at_us - timeline[0].at_us) / 1000), "number"],
        ["Process", (event) => event.node],
        [
          "Event",
          ({ message, fields }) => [
            message,
            h(
              "small",
              {},
              Object.entries(fields)
                .map((pair) => pair.join("="))
                .join(" "),
            ),
          ],
          "prose",
        ],
      ]),
    ),
    ...nodes.map(
      ({ name, failure }) => failure && h("p.padded.problem.warn", {}, `${name} did not respond: ${failure.message}`),
    ),
  ];
}
