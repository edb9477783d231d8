/**
 * @file Uses every page in Chromium, through a proxy with a path prefix. The steps build on each other.
 *
 * `integration-tests/tests/suite/access/dashboard.rs` starts the cluster and sets the environment.
 */

import assert from "node:assert/strict";

import { apiClient, launchBrowser } from "./browser.js";
import { startProxy } from "./proxy.js";

const { WEIR_TEST_ORIGIN, WEIR_TEST_TOKEN, WEIR_TEST_VIEWER_TOKEN, WEIR_TEST_PLAYWRIGHT } = process.env;
const MARKUP = "<img src=x><b>bold";
const SOURCE =
  "CREATE TEMPORARY TABLE words (word STRING) WITH ('connector' = 'stream-store', 'stream' = 'default/words');";
const SINK = "CREATE TEMPORARY TABLE totals (word STRING, n BIGINT) WITH ('connector' = 'blackhole');";
const COUNT = "SELECT word, COUNT(*) AS n FROM words GROUP BY word";

const api = apiClient(WEIR_TEST_ORIGIN, WEIR_TEST_TOKEN);
const proxy = await startProxy(WEIR_TEST_ORIGIN);
const browser = await launchBrowser(WEIR_TEST_PLAYWRIGHT);
const page = await browser.newPage({ viewport: { width: 360, height: 640 } });
page.setDefaultTimeout(90_000);
const problems = [];
page.on("pageerror", (error) => problems.push(error.stack));
page.on("console", (message) => /Content Security|Trusted/.test(message.text()) && problems.push(message.text()));
page.on("request", (request) => request.url().startsWith(proxy.url) || problems.push(request.url()));

const dialog = page.getByRole("dialog");
const region = (name) => page.getByRole("region", { name });
const button = (name, within = page) => within.getByRole("button", { name, exact: true });
const see = (text, within = page) => within.getByText(text).first().waitFor();
const seeRow = (name, hasText) => region(name).locator("tbody tr").filter({ hasText }).first().waitFor();
const refresh = () => page.evaluate(() => document.dispatchEvent(new Event("visibilitychange")));
const append = (...words) =>
  api("POST", "streams/default/words/records", { records: words.map((word) => ({ value: JSON.stringify({ word }) })) });
const savepoints = async () => (await api("GET", "snapshots?kind=savepoint")).items;
let job;

/** Checks the current page for overflow and injected markup, and opens another one. */
async function open(path) {
  assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), `${page.url()} is too wide`);
  assert.equal(await page.locator("main img, main b").count(), 0);
  await page.evaluate(
    (hash) =>
      new Promise((resolve) => {
        addEventListener("hashchange", () => requestAnimationFrame(resolve), { once: true });
        location.hash = hash;
      }),
    `#/${path}`,
  );
}

async function logIn(token) {
  await page.getByLabel("Access token").fill(token);
  await page.keyboard.press("Enter");
}

/** Waits for the reload, because the old document can show the login form before it is replaced. */
async function logOut() {
  await Promise.all([page.waitForEvent("load"), button("Log out").press("Enter")]);
}

async function closeDialog() {
  await button("Close", dialog).press("Enter");
  await dialog.waitFor({ state: "detached" });
}

/** Performs an action with the keyboard, and checks its command and its outcome. */
async function act(title, command, outcome, input) {
  await button(title).press("Enter");
  if (input) await dialog.locator("input").first().fill(input);
  await see(command, dialog);
  await button(title, dialog).press("Enter");
  await see(outcome, dialog);
  await closeDialog();
}

async function runSql(sql) {
  await page.getByRole("textbox", { name: "SQL" }).fill(sql);
  await page.keyboard.press("Control+Enter");
}

async function loginRequiresAValidToken() {
  const headers = (await page.goto(proxy.url)).headers();
  assert.match(headers["content-security-policy"], /^default-src 'none'; script-src 'self';/);
  assert.equal((await fetch(WEIR_TEST_ORIGIN, { headers: { "If-None-Match": headers.etag } })).status, 304);
  await logIn("wrong");
  await see("The token was rejected");
  await logIn(WEIR_TEST_TOKEN);
  await see("No jobs yet");
  await seeRow("TaskManagers", "tm-1");
}

async function editorShowsLiveAndExactResults() {
  await api("PUT", "streams/default/words", { partitions: 1 });
  await append(MARKUP, "b");
  await page.keyboard.type("ge");
  await runSql("SELECT nope");
  await see("column nope does not exist");
  await runSql("SELECT 9007199254740993 AS n");
  await seeRow("Result", /^9007199254740993$/);
  await runSql(SOURCE + COUNT);
  await seeRow("Result", /^b1$/);
  await append("b");
  await seeRow("Result", /^b2$/);
  assert.deepEqual((await region("Result").locator("tbody tr").allTextContents()).sort(), [`${MARKUP}1`, "b2"]);
  await button("Stop").press("Enter");
  await see("Stopped", region("Result"));
  await runSql(
    `SET 'pipeline.name' = 'counts'; SET 'execution.checkpointing.interval' = '1 h'; ${SOURCE} ${SINK} INSERT INTO totals ${COUNT}`,
  );
  await region("Result").getByRole("link", { name: "counts" }).press("Enter");
  [job] = (await api("GET", "jobs?search=counts")).items;
}

async function jobShowsItsGraphAndCharts() {
  await see(/^3 rows$/, page.locator(".stats > div").first());
  await page.getByRole("img", { name: "Rows over time" }).waitFor();
  await region("Job graph").getByRole("button", { name: "Source(words)" }).press("Enter");
  await seeRow("Subtasks", "tm-1");
  const graphFits = (fits) =>
    page.waitForFunction((expected) => {
      const width = (selector) => document.querySelector(selector).getBoundingClientRect().width;
      return width(".graph") <= width(".canvas") === expected;
    }, fits);
  await graphFits(true);
  await button("Zoom in").press("Enter");
  await graphFits(false);
  await button("Fit").press("Enter");
  await graphFits(true);
}

async function retriedActionIsPerformedOnce() {
  proxy.losesResponse = ({ method }) => method === "POST";
  await button("Take savepoint").press("Enter");
  await button("Take savepoint", dialog).press("Enter");
  await see("cannot be reached", dialog);
  proxy.losesResponse = () => false;
  await button("Take savepoint", dialog).press("Enter");
  await see("The savepoint is complete", dialog);
  await closeDialog();
  assert.equal((await savepoints()).length, 1);
}

async function rejectedSavepointIsExplained() {
  await api("PATCH", "quotas/namespace:default", { limits: { savepoints: 1 } });
  await act("Take savepoint", `weir savepoint ${job.id} --name=second`, "QUOTA_EXCEEDED", "second");
  await page.getByRole("link", { name: "Explain" }).press("Enter");
  await see("has reached its limit of savepoints", region("Explanation"));
  await open("quotas");
  await page.getByRole("img", { name: "Savepoints: 1 of 1" }).waitFor();
  await see("Exhausted");
  await api("DELETE", "quotas/namespace:default");
}

async function streamsShowTheLagOfGroups() {
  await open(`jobs/${job.id}/checkpoints`);
  await act("Take checkpoint", `weir checkpoint ${job.id}`, "The checkpoint is complete");
  await seeRow("Phases of chk-", "Source(words)");
  await append("c");
  await open("streams");
  await seeRow("Reader groups", new RegExp(`${job.id.slice(0, 8)}1partition 0: 1$`));
  await open("streams/default%2Fwords");
  await seeRow("Partitions", /^0040/);
  await button("Show records").press("Enter");
  await seeRow("Newest records", MARKUP);
}

async function snapshotsCanBeExaminedAndDeleted() {
  const first = (await savepoints()).at(-1).id;
  await open(`jobs/${job.id}`);
  await see(/^4 rows$/, page.locator(".stats > div").first());
  await act("Rescale", `weir rescale ${job.id} -d -p 1`, "The parallelism is set to 1");
  await act("Stop job", `weir stop ${job.id}`, "The savepoint is complete");
  const [{ id }] = await savepoints();
  await api("PATCH", `snapshots/${id}`, { note: MARKUP });
  await open("snapshots?kind=savepoint");
  await page.getByRole("link", { name: id, exact: true }).press("Enter");
  await see(MARKUP, region("Details"));
  await see("counts", region("Lineage"));
  await act("Verify", `weir snapshots verify ${id}`, "The snapshot is intact");
  await act("Compare", `weir snapshots diff ${first} ${id}`, /groups1002/, first);
  await act("Plan restore", `weir run --plan -s ${id}`, "The restore would be accepted");
  await act("Pin", `weir snapshots pin ${id}`, "The snapshot is pinned");
  await open(`sql/${id}`);
  await see("3 rows", region("Tables"));
  await runSql("SELECT word FROM groups");
  await seeRow("Result", MARKUP);
  await open(`snapshots/${first}`);
  await act("Delete", `weir snapshots delete ${first}`, "The snapshot is deleted");
  await see("not in the catalogue");
}

async function failuresShowTheirCause() {
  const sql = `SET 'restart-strategy.type' = 'none'; ${SOURCE} ${SINK} INSERT INTO totals SELECT word, CAST(word AS BIGINT) FROM words`;
  const { id } = await api("POST", "jobs", { sql, name: "broken" });
  await open(`jobs/${id}/failures`);
  await see(MARKUP, region("1 failure with this cause"));
}

async function failedJobIsRepairedUpdatedAndRolledBack() {
  const edit = async (from, to) => {
    const editor = page.getByRole("textbox", { name: "SQL" });
    await editor.fill((await editor.inputValue()).replace(from, to));
    await button("Discard edits").waitFor();
  };
  await page.getByRole("link", { name: "Script" }).press("Enter");
  await edit("CAST(", "TRY_CAST(");
  await act("Resume with this script", "job.sql", "The job is resumed");
  const [{ id }] = (await api("GET", "jobs?search=broken")).items;
  await open(`jobs/${id}/script`);
  await seeRow("Versions", /^2.*Resume/);
  await edit("FROM words", "FROM words WHERE word <> 'b'");
  await act("Plan update", `weir update ${id} job.sql --plan`, "The update would be accepted");
  await act("Update job", `weir update ${id} job.sql -d`, "Update 1 has started");
  await see("Completed", region("Update 1"));
  await act("Roll back", `weir update ${id} --rollback -d`, "Update 2 has started");
  await see("Completed", region("Update 2"));
  await seeRow("Versions", /^4.*Rollback/);
  await act("Suspend job", `weir suspend ${id}`, "The job is suspended");
  await act("Plan resume", `weir resume ${id} --plan job.sql`, "The resume would be accepted");
}

async function refreshKeepsFocusSelectionAndScrollPosition() {
  await open("jobs");
  await see("Slots in use", page.locator(".stats"));
  await seeRow("TaskManagers", "tm-1");
  await page.getByRole("link", { name: "counts" }).evaluate((link) => {
    getSelection().selectAllChildren(link);
    link.focus();
    scrollTo(0, 50);
  });
  job = await api("POST", "jobs", {
    sql: `${SOURCE} ${SINK} INSERT INTO totals ${COUNT}`,
    name: "waiting",
    parallelism: 64,
  });
  await refresh();
  await see(/^waiting$/, region("Jobs"));
  const state = await page.evaluate(() => [document.activeElement.textContent, String(getSelection()), scrollY]);
  assert.deepEqual(state, ["counts", "counts", 50]);
}

async function outageShowsOneNoticeAndKeepsTheData() {
  proxy.losesResponse = () => true;
  await refresh();
  await see("out of date", page.getByRole("alert"));
  await seeRow("Jobs", "counts");
  proxy.losesResponse = () => false;
  await refresh();
  await page.getByRole("alert").waitFor({ state: "detached" });
}

async function actionsRequireTheirRole() {
  await open(`jobs/${job.id}`);
  await logOut();
  await logIn(WEIR_TEST_VIEWER_TOKEN);
  await act("Cancel job", `weir cancel ${job.id}`, "PERMISSION_DENIED");
  await logOut();
  await logIn(WEIR_TEST_TOKEN);
  await act("Cancel job", `weir cancel ${job.id}`, "The job is cancelled");
}

async function themeCanBeSwitched() {
  await button("Switch theme").press("Enter");
  assert.equal(await page.evaluate(() => getComputedStyle(document.body).colorScheme), "dark");
}

try {
  for (const step of [
    loginRequiresAValidToken,
    editorShowsLiveAndExactResults,
    jobShowsItsGraphAndCharts,
    retriedActionIsPerformedOnce,
    rejectedSavepointIsExplained,
    streamsShowTheLagOfGroups,
    snapshotsCanBeExaminedAndDeleted,
    failuresShowTheirCause,
    failedJobIsRepairedUpdatedAndRolledBack,
    refreshKeepsFocusSelectionAndScrollPosition,
    outageShowsOneNoticeAndKeepsTheData,
    actionsRequireTheirRole,
    themeCanBeSwitched,
  ]) {
    console.log(step.name);
    await step();
    assert.deepEqual(problems, []);
  }
} catch (error) {
  console.error(problems, page.url(), await page.locator("body").innerText());
  throw error;
} finally {
  await browser.close();
}
