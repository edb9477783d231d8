/**
 * @file Uses every page in Chromium, through a proxy with a path prefix. The steps build on each other.
 *
 * `integration-tests/tests/suite/access/dashboard.rs` starts the cluster and sets the environment.
 */

import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";

import { act, api, browser, button, closeDialog, dialog, logIn, logOut, open, page, problems } from "./driver.js";
import { execute, proxy, refresh, region, runSql, see, seeRow } from "./driver.js";

const { WEIR_TEST_ORIGIN, WEIR_TEST_TOKEN, WEIR_TEST_VIEWER_TOKEN } = process.env;
const MARKUP = "<img src=x><b>bold";
const SOURCE =
  "CREATE TEMPORARY TABLE words (word STRING) WITH ('connector' = 'stream-store', 'stream' = 'default/words');";
const SINK = "CREATE TEMPORARY TABLE totals (word STRING, n BIGINT) WITH ('connector' = 'blackhole');";
const COUNT = "SELECT word, COUNT(*) AS n FROM words GROUP BY word";

const append = (...words) =>
  api("POST", "streams/default/words/records", { records: words.map((word) => ({ value: JSON.stringify({ word }) })) });
const savepoints = async () => (await api("GET", "snapshots?kind=savepoint")).items;
let job;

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

async function logHasTheEventsOfAllProcesses() {
  await page.getByRole("link", { name: "Log", exact: true }).press("Enter");
  await seeRow("Log", /jobmanagerjob accepted/);
  await page.getByLabel("Level").selectOption("warn");
  await region("Log").getByText("job accepted").waitFor({ state: "detached" });
  await seeRow("Log", new RegExp(`Warntm-\\dsubtask failed.*${MARKUP}`));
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

async function editorCompletesNamesAndDownloadsResults() {
  const editor = page.getByRole("textbox", { name: "SQL" });
  await open("sql");
  await runSql("CREATE TEMPORARY VIEW prices AS SELECT '=1+1' AS formula, -5 AS `net change`");
  await see("net change", region("Tables"));
  await editor.fill("");
  await page.keyboard.type("SELECT * FROM prices f");
  await page.getByRole("option", { name: "formula" }).waitFor();
  await page.keyboard.press("Enter");
  assert.equal(await editor.inputValue(), "SELECT * FROM prices f\n");
  await editor.fill("");
  await page.keyboard.type("SELECT * FROM pri");
  await page.getByRole("option", { name: "prices" }).waitFor();
  await page.keyboard.press("Tab");
  await page.keyboard.type(" p WHERE p.");
  await page.getByRole("option", { name: "net change" }).waitFor();
  await page.keyboard.press("ArrowDown");
  await page.keyboard.press("Enter");
  await page.keyboard.type(" < 0");
  assert.equal(await editor.inputValue(), "SELECT * FROM prices p WHERE p.`net change` < 0");
  await page.keyboard.press("Control+Enter");
  await seeRow("Result", "=1+1");
  const [download] = await Promise.all([page.waitForEvent("download"), button("Download CSV").press("Enter")]);
  assert.equal(await readFile(await download.path(), "utf8"), "\ufeffformula,net change\r\n'=1+1,-5\r\n");
}

async function tablesShowTheirColumnsErrorsAndLineage() {
  await open("tables");
  await see("no materialized tables");
  const sql = `${SOURCE.replace("TEMPORARY TABLE words", "TABLE spoken")}
    CREATE MATERIALIZED TABLE tallies AS SELECT word, COUNT(*) AS \`${MARKUP}\` FROM spoken GROUP BY word;
    CREATE MATERIALIZED TABLE numbers AS SELECT CAST(word AS BIGINT) AS n FROM tallies`;
  for (const statement of sql.split(";")) await execute(statement);
  await refresh();
  await seeRow("Materialized tables", /^numbers.*rows have failed/);
  await page.getByRole("link", { name: "tallies" }).press("Enter");
  await seeRow("Columns", /^word KeySTRING$/);
  await seeRow("Columns", MARKUP);
  await see("1 s", region("Refresh"));
  await seeRow("Inputs", /^spokenTable$/);
  await region("Dependants").getByRole("link", { name: "numbers" }).press("Enter");
  await see("Reads of this table fail");
  await region("Inputs").getByRole("link", { name: "tallies" }).press("Enter");
  await seeRow("Columns", MARKUP);
  await open("tables?namespace=other");
  await see("no materialized tables");
  await execute("DROP TABLE spoken CASCADE");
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
    logHasTheEventsOfAllProcesses,
    failedJobIsRepairedUpdatedAndRolledBack,
    editorCompletesNamesAndDownloadsResults,
    tablesShowTheirColumnsErrorsAndLineage,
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
