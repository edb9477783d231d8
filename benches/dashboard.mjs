/**
 * @file Measures the dashboard's load time, and the JobManager's CPU usage with ten pages open.
 *
 * For example: benches/run dashboard --jobs 1000 --snapshots 10000
 */

import { execFileSync } from "node:child_process";
import { mkdtempSync, readdirSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { parseArgs } from "node:util";

import { apiClient, launchBrowser } from "../jobmanager/dashboard/tests/browser.js";

const DEFAULTS = { jobs: 1000, running: 40, snapshots: 10_000, seconds: 30, "setup-seconds": 130 };
const CONCURRENT_SUBMISSIONS = 4;
const LOADS = 3;
const SQL = `
  SET 'execution.checkpointing.interval' = '1 h';
  SET 'execution.checkpointing.num-retained' = '1000';
  CREATE TABLE numbers (n INT) WITH ('connector' = 'datagen', 'rows-per-second' = '1');
  CREATE TABLE discarded (n INT) WITH ('connector' = 'blackhole');
  INSERT INTO discarded SELECT n FROM numbers;`;

const options = Object.fromEntries(Object.keys(DEFAULTS).map((name) => [name, { type: "string" }]));
const { values, positionals } = parseArgs({ options, allowPositionals: true });
const setting = (name) => Number(values[name] ?? DEFAULTS[name]);
const servers = process.env.WEIR_TEST_SERVERS ?? "target/servers";
const playwright = readdirSync(servers).find((name) => name.startsWith("playwright-"));
if (!playwright) throw new Error("playwright-core is missing: run .ci/servers");
const directory = mkdtempSync(join(tmpdir(), "weir-dashboard-"));

function weir(...words) {
  return execFileSync(resolve(positionals[0] ?? "target/release", "weir"), ["--dir", directory, ...words], {
    encoding: "utf8",
  });
}

/** Calls `task` with a worker's index `count` times, or until the deadline. */
async function repeat(count, workers, task, deadline = Infinity) {
  let remaining = count;
  const work = async (_, worker) => {
    while (remaining-- > 0 && Date.now() < deadline) await task(worker);
  };
  await Promise.all(Array.from({ length: workers }, work));
}

/** Creates the jobs and snapshots. The jobs that do not run wait for slots. */
async function populate(api) {
  const started = Date.now();
  const ids = [];
  let submitted = 0;
  const submit = async () => ids.push((await api("POST", "jobs", { sql: SQL, name: `job-${submitted++}` })).id);
  await repeat(setting("running"), CONCURRENT_SUBMISSIONS, submit);
  while ((await api("GET", "overview")).jobs.RUNNING !== ids.length) await sleep(100);
  const checkpoint = (worker) => api("POST", `jobs/${ids[worker]}/checkpoints`, {});
  await repeat(setting("snapshots"), ids.length, checkpoint, started + setting("setup-seconds") * 1000);
  await repeat(setting("jobs") - ids.length, CONCURRENT_SUBMISSIONS, submit);
  const { total, items } = await api("GET", "snapshots?limit=1");
  const { jobs } = await api("GET", "overview");
  console.log(`${JSON.stringify(jobs)} jobs and ${total} snapshots, created in ${(Date.now() - started) / 1000} s`);
  return { ids, snapshot: items[0].id };
}

/** Returns the milliseconds from navigation, with an empty cache, until the first row with a link is drawn. */
async function loadTime(browser, url) {
  const page = await browser.newPage();
  await page.addInitScript(() => {
    window.usableAt = new Promise((report) => {
      const check = () => (document.querySelector("td a") ? report(performance.now()) : requestAnimationFrame(check));
      check();
    });
  });
  await page.goto(url);
  const milliseconds = await page.evaluate(() => window.usableAt);
  await page.close();
  return Math.round(milliseconds);
}

async function cpuUsage(pid, seconds) {
  const ticks = () => {
    const [user, system] = readFileSync(`/proc/${pid}/stat`, "utf8").split(") ")[1].split(" ").slice(11);
    return Number(user) + Number(system);
  };
  const before = ticks();
  await sleep(seconds * 1000);
  // Linux reports 100 ticks per second, so ticks per second are a percentage.
  return `${((ticks() - before) / seconds).toFixed(1)} % of a core`;
}

const browser = await launchBrowser(resolve(servers, playwright));
try {
  const [origin] = weir("cluster", "start", "--port", "0", "-t", "1", "--slots", String(setting("running"))).match(
    /http:\/\/[\d.]+:\d+/,
  );
  const { pid } = JSON.parse(weir("--json", "cluster", "status")).processes.find(({ name }) => name === "jobmanager");
  const { ids, snapshot } = await populate(apiClient(origin));
  console.log(`JobManager with no page open: ${await cpuUsage(pid, setting("seconds") / 3)}`);
  for (const path of ["jobs", "snapshots"]) {
    const times = [];
    await repeat(LOADS, 1, async () => times.push(await loadTime(browser, `${origin}/#/${path}`)));
    console.log(`first usable page of ${path}: ${times.join(", ")} ms`);
  }
  const lists = ["jobs", "jobs", "jobs", "snapshots", "snapshots", "quotas", "streams"];
  let responses = 0;
  for (const path of [...lists, `jobs/${ids[0]}`, `jobs/${ids[0]}/checkpoints`, `snapshots/${snapshot}`]) {
    const page = await browser.newPage();
    page.on("response", () => responses++);
    await page.goto(`${origin}/#/${path}`);
    await page.locator("h1").waitFor();
  }
  responses = 0;
  console.log(`JobManager with ten visible pages: ${await cpuUsage(pid, setting("seconds"))}, ${responses} responses`);
} finally {
  await browser.close();
  weir("cluster", "stop");
  rmSync(directory, { recursive: true });
}
