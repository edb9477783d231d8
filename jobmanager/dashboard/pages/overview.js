/** @file The overview of jobs, slots and processes. */

/** @import {Cluster, Job, Member, Overview} from "../api/types.js" */

import * as api from "../api/resources.js";
import { card, link, pageHeader, stack, stats } from "../components/layout.js";
import { badge, bar, loaded, notice, stateBadge, withCode } from "../components/status.js";
import { choiceFilter, pager, pageRange, table, textFilter } from "../components/table.js";
import { h } from "../core/dom.js";
import { compact, count, duration, MISSING, plural, rate } from "../core/format.js";
import { href, parameter } from "../core/route.js";

const STATE_FILTERS = {
  "All states": "",
  Running: "RUNNING",
  Waiting: "CREATED,STARTING",
  Restarting: "RESTARTING",
  Failed: "FAILING,FAILED",
  Ended: "FINISHED,STOPPED,SUSPENDED,CANCELLED",
};

export function overviewPage() {
  const cluster = api.cluster();
  const members = api.members();
  const jobs = api.jobs({ search: parameter("search"), state: parameter("state"), ...pageRange() });
  const filters = [textFilter("search", "Search jobs"), choiceFilter("state", "State", STATE_FILTERS)];
  return stack(
    pageHeader("Overview", {
      subtitle: cluster.data && `Cluster ${cluster.data.cluster_id.slice(0, 8)} · Weir ${cluster.data.version}`,
      actions: h("a.button.primary", { href: href(["sql"]) }, "New query or job"),
    }),
    cluster.data?.security_warning && notice("warn", "This cluster is not secured", cluster.data.security_warning),
    loaded(api.overview(), summary),
    card(
      "Jobs",
      filters,
      loaded(jobs, ({ items }) => jobTable(items)),
      pager(jobs.data?.total),
    ),
    h(
      "div.columns",
      {},
      card("TaskManagers", null, loaded(cluster, taskManagerTable)),
      card(
        "JobManagers",
        cluster.data?.store && h("small", {}, `Stream store at ${cluster.data.store}`),
        loaded(members, ({ items }) => memberTable(items)),
      ),
    ),
  );
}

/** @param {Overview} overview */
function summary({ jobs, jobs_unhealthy, slots, slots_free, task_managers }) {
  const total = (/** @type {string} */ states) => states.split(",").reduce((sum, state) => sum + (jobs[state] ?? 0), 0);
  const problems = (/** @type {number} */ number) => h("span", { class: number > 0 && "problem bad" }, count(number));
  return stats([
    ["Running", count(total(STATE_FILTERS.Running))],
    ["Waiting", count(total(STATE_FILTERS.Waiting))],
    ["Restarting", problems(total(STATE_FILTERS.Restarting))],
    ["Failed", problems(total(STATE_FILTERS.Failed))],
    ["Unhealthy", problems(jobs_unhealthy), "failed, without snapshots, or out of sync"],
    ["Slots in use", `${count(slots - slots_free)} / ${count(slots)}`, `on ${plural(task_managers, "TaskManager")}`],
  ]);
}

/** @param {Job[]} jobs */
function jobTable(jobs) {
  const isFiltered = parameter("search") || parameter("state");
  const ifEmpty = isFiltered
    ? "No job matches the filters."
    : withCode("No jobs yet. Submit one in the SQL editor or with `weir run`.");
  return table(
    jobs,
    [
      [
        "Job",
        (job) => [link(["jobs", job.id], job.name), h("small", {}, `${job.id.slice(0, 8)} in ${job.namespace}`)],
        "prose",
      ],
      ["State", (job) => stateBadge(job.state)],
      ["Diagnosis", diagnosis, "prose"],
      ["Owner", (job) => job.owner],
      ["Read", (job) => rate(job.activity?.measurements?.rows_in_per_second), "number"],
      ["Written", (job) => rate(job.activity?.measurements?.rows_out_per_second), "number"],
      ["Lag", (job) => compact(job.activity?.measurements?.lag), "number"],
      ["Checkpoint age", (job) => duration(job.checkpoint_health?.last_completed_age_ms), "number"],
      ["Parallelism", (job) => job.parallelism, "number"],
    ],
    { key: (job) => job.id, ifEmpty },
  );
}

/** @param {Job} job */
function diagnosis({ state, activity, failure, waiting_for }) {
  const finding = activity?.finding;
  if (finding) return h("span", { class: finding.severity === "WARNING" && "problem warn" }, withCode(finding.message));
  if (state === "FAILED") return h("span.problem.bad", {}, failure?.message);
  return h("span.muted", {}, waiting_for[0] ?? (state === "RUNNING" && activity ? "No problems found" : MISSING));
}

/** @param {Cluster} cluster */
function taskManagerTable({ task_managers }) {
  return table(
    task_managers,
    [
      [
        "Name",
        (node) => [node.id, node.other_release && h("small.problem.warn", {}, `runs release ${node.other_release}`)],
      ],
      [
        "Slots in use",
        ({ slots, slots_free }) => [
          `${slots - slots_free} / ${slots}`,
          bar(`${slots_free} free`, [["accent", 1 - slots_free / slots]]),
        ],
      ],
      ["Address", (node) => node.data_address],
      ["Process", (node) => node.pid, "number"],
      ["Heartbeat age", (node) => duration(node.last_heartbeat_ms_ago), "number"],
    ],
    { key: (node) => node.id, ifEmpty: "No TaskManager is connected, so no job can run." },
  );
}

/** @param {Member[]} members */
function memberTable(members) {
  return table(members, [
    ["Member", (member) => member.id],
    ["Role", memberRole],
    ["Address", (member) => member.address || MISSING],
  ]);
}

/** @param {Member} member */
function memberRole({ leads, active, votes }) {
  if (leads) return badge("good", "Leader");
  if (!active) return badge("bad", "Unreachable");
  return votes ? badge("neutral", "Follower") : badge("warn", "Catching up");
}
