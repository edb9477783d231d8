/** @file Starts Chromium and calls the HTTP API, for the tests and the benchmark. */

import { existsSync } from "node:fs";
import { createRequire } from "node:module";
import { delimiter, join } from "node:path";

const OFFLINE_FLAGS = [
  "--disable-gpu",
  "--disable-quic",
  "--no-first-run",
  "--no-proxy-server",
  "--disable-background-networking",
  "--disable-component-update",
  "--disable-sync",
];

/** Launches `WEIR_CHROMIUM`, or `chromium` from the path, with the playwright-core that is installed in `tools`. */
export function launchBrowser(tools) {
  const candidates = process.env.PATH.split(delimiter).map((directory) => join(directory, "chromium"));
  const executablePath = process.env.WEIR_CHROMIUM ?? candidates.find(existsSync);
  if (!executablePath) throw new Error("chromium is not on the path: install it, or set WEIR_CHROMIUM");
  const { chromium } = createRequire(join(tools, "package.json"))("playwright-core");
  return chromium.launch({ executablePath, args: OFFLINE_FLAGS });
}

/** Returns a function that sends a request to the JobManager at `origin` and returns its JSON response. */
export function apiClient(origin, token) {
  const headers = {
    "Content-Type": "application/json",
    Connection: "close",
    ...(token && { Authorization: `Bearer ${token}` }),
  };
  return async (method, path, body) => {
    const response = await fetch(`${origin}/api/v1/${path}`, { method, headers, body: JSON.stringify(body) });
    if (!response.ok) throw new Error(`${method} ${path}: ${await response.text()}`);
    return response.json();
  };
}
