/** @file The entry point. It draws the frame around the current page and handles the global shortcuts. */

/** @import {Child} from "./core/dom.js" */
/** @import {Identity} from "./api/types.js" */

import { hasToken } from "./api/client.js";
import { refreshAll, refreshError, releaseUnused } from "./api/polling.js";
import { actionDialog, closeDialog } from "./components/action.js";
import { link, pageHeader, tabs } from "./components/layout.js";
import { loaded, notice } from "./components/status.js";
import { h, render } from "./core/dom.js";
import { onRedraw, redraw } from "./core/redraw.js";
import { currentPath, href } from "./core/route.js";
import { applyTheme, toggleTheme } from "./core/theme.js";
import { jobPage } from "./pages/job/page.js";
import { currentIdentity, loginPage, logOut } from "./pages/login.js";
import { overviewPage } from "./pages/overview.js";
import { quotasPage } from "./pages/quotas.js";
import { cataloguePage } from "./pages/snapshot/catalogue.js";
import { snapshotPage } from "./pages/snapshot/page.js";
import { sqlPage, stopStatement } from "./pages/sql/page.js";
import { streamPage, streamsPage } from "./pages/streams.js";
import { tablePage, tablesPage } from "./pages/tables.js";

/**
 * `idSegments` is the number of path segments that identify a page of the section, and 1 by default.
 * @type {{name: string, title: string, shortcut: string, idSegments?: number, page: (...path: string[]) => Child}[]}
 */
const SECTIONS = [
  { name: "jobs", title: "Overview", shortcut: "o", page: (id, tab) => (id ? jobPage(id, tab) : overviewPage()) },
  {
    name: "tables",
    title: "Tables",
    shortcut: "m",
    idSegments: 2,
    page: (namespace, name) => (name ? tablePage(namespace, name) : tablesPage()),
  },
  { name: "snapshots", title: "Snapshots", shortcut: "s", page: (id) => (id ? snapshotPage(id) : cataloguePage()) },
  { name: "quotas", title: "Quotas", shortcut: "q", page: quotasPage },
  { name: "streams", title: "Streams", shortcut: "t", page: (name) => (name ? streamPage(name) : streamsPage()) },
  { name: "sql", title: "SQL", shortcut: "e", page: sqlPage },
];

function frame() {
  const identity = currentIdentity();
  if (!identity) return [loginPage()];
  const [name = "jobs", ...path] = currentPath();
  const section = SECTIONS.find((candidate) => candidate.name === name);
  const page = section?.page ?? unknownPage;
  const error = refreshError();
  return [
    h("button.skip", { onclick: focusPage }, "Skip to content"),
    topBar(name, identity.data),
    h(
      "main.stack",
      { key: [name, ...path.slice(0, section?.idSegments ?? 1)].join("/"), tabindex: -1 },
      error && h("div", { role: "alert" }, notice("warn", `This page is out of date: ${error.message}. Retrying…`)),
      loaded(identity, () => page(...path)),
    ),
    actionDialog(),
  ];
}

function unknownPage() {
  return pageHeader("Page not found", { subtitle: link([], "Go to the overview") });
}

/**
 * @param {string} current
 * @param {Identity} [identity]
 */
function topBar(current, identity) {
  return h(
    "header.topbar",
    {},
    h("a.brand", { href: href([]) }, h("img", { src: "assets/logo.svg", alt: "", width: 26, height: 26 }), "Weir"),
    tabs(
      "Sections",
      SECTIONS.map(({ name, title }) => ({ title, path: [name], isCurrent: name === current })),
    ),
    h(
      "div.row",
      {},
      h("small", { title: identity?.roles.join(", ") }, identity?.user),
      h("button.quiet", { onclick: toggleTheme }, "Switch theme"),
      hasToken() && h("button.quiet", { onclick: logOut }, "Log out"),
    ),
  );
}

function focusPage() {
  document.querySelector("main")?.focus({ preventScroll: true });
}

function draw() {
  const previous = document.querySelector("main");
  render(document.body, frame());
  releaseUnused();
  document.title = [document.querySelector("h1")?.textContent, "Weir"].filter(Boolean).join(" · ");
  if (previous && !previous.isConnected) {
    scrollTo(0, 0);
    focusPage();
  }
}

let previousKey = "";

/** @param {KeyboardEvent} event */
function handleShortcut(event) {
  if (event.ctrlKey || event.metaKey || event.altKey) return;
  if (document.querySelector("dialog, :is(input, textarea, select):focus")) return;
  const section = previousKey === "g" && SECTIONS.find(({ shortcut }) => shortcut === event.key);
  previousKey = event.key;
  if (section) location.hash = href([section.name]);
  const field = document.querySelector("textarea") ?? document.querySelector("input");
  if (event.key === "/" && field) {
    event.preventDefault();
    field.focus();
  }
}

addEventListener("keydown", handleShortcut);
addEventListener("hashchange", () => {
  closeDialog();
  stopStatement();
  redraw();
});
document.addEventListener("visibilitychange", refreshAll);
applyTheme();
onRedraw(draw);
draw();
