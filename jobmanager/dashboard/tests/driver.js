/** @file Opens a page in Chromium behind a proxy, and operates the dashboard's controls with the keyboard. */

import assert from "node:assert/strict";

import { apiClient, launchBrowser } from "./browser.js";
import { startProxy } from "./proxy.js";

const { WEIR_TEST_ORIGIN, WEIR_TEST_TOKEN, WEIR_TEST_PLAYWRIGHT } = process.env;

export const api = apiClient(WEIR_TEST_ORIGIN, WEIR_TEST_TOKEN);
export const proxy = await startProxy(WEIR_TEST_ORIGIN);
export const browser = await launchBrowser(WEIR_TEST_PLAYWRIGHT);
export const page = await browser.newPage({ viewport: { width: 360, height: 640 } });
page.setDefaultTimeout(90_000);
export const problems = [];
page.on("pageerror", (error) => problems.push(error.stack));
page.on("console", (message) => /Content Security|Trusted/.test(message.text()) && problems.push(message.text()));
page.on("request", (request) => request.url().startsWith(proxy.url) || problems.push(request.url()));

export const dialog = page.getByRole("dialog");
export const region = (name) => page.getByRole("region", { name });
export const button = (name, within = page) => within.getByRole("button", { name, exact: true });
export const see = (text, within = page) => within.getByText(text).first().waitFor();
export const seeRow = (name, hasText) => region(name).locator("tbody tr").filter({ hasText }).first().waitFor();
export const refresh = () => page.evaluate(() => document.dispatchEvent(new Event("visibilitychange")));

/** Checks the current page for overflow and injected markup, and opens another one. */
export async function open(path) {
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

export async function logIn(token) {
  await page.getByLabel("Access token").fill(token);
  await page.keyboard.press("Enter");
}

/** Waits for the reload, because the old document can show the login form before it is replaced. */
export async function logOut() {
  await Promise.all([page.waitForEvent("load"), button("Log out").press("Enter")]);
}

export async function closeDialog() {
  await button("Close", dialog).press("Enter");
  await dialog.waitFor({ state: "detached" });
}

/** Performs an action with the keyboard, and checks its command and its outcome. */
export async function act(title, command, outcome, input) {
  await button(title).press("Enter");
  if (input) await dialog.locator("input").first().fill(input);
  await see(command, dialog);
  await button(title, dialog).press("Enter");
  await see(outcome, dialog);
  await closeDialog();
}

export async function runSql(sql) {
  await page.getByRole("textbox", { name: "SQL" }).fill(sql);
  await page.keyboard.press("Control+Enter");
}

/** Executes a statement without the editor, and checks that it succeeds. */
export async function execute(sql) {
  const headers = {
    Authorization: `Bearer ${WEIR_TEST_TOKEN}`,
    "Content-Type": "application/json",
    Connection: "close",
  };
  const body = JSON.stringify({ sql });
  const response = await fetch(`${WEIR_TEST_ORIGIN}/api/v1/statements`, { method: "POST", headers, body });
  assert.match(await response.text(), /"type":"done"/);
}
