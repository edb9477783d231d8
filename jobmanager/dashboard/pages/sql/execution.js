/** @file Runs one statement and shows its result while it arrives. */

/** @import {Completion, ErrorInfo, ResultEvent, StatementJob} from "../../api/types.js" */
/** @import {Column} from "../../components/table.js" */

import { errorInfo, requestEvents } from "../../api/client.js";
import * as api from "../../api/resources.js";
import { card, link } from "../../components/layout.js";
import { errorNotice, findingNotice, notice, stateBadge } from "../../components/status.js";
import { pager, pageRange, table } from "../../components/table.js";
import { h } from "../../core/dom.js";
import { count, plural } from "../../core/format.js";
import { redraw } from "../../core/redraw.js";
import { spreadsheetCsv } from "./csv.js";
import { cellText, isNumeric, ResultSet } from "./result-set.js";

/** A query is stopped when its result has more rows than this. */
export const RESULT_ROWS_MAX = 10_000;
export const CHANGES_PER_SECOND_MAX = 5000;
const CELL_CHARACTERS_MAX = 2000;

export class Execution {
  /** @type {"RUNNING" | "COMPLETED" | "STOPPED" | "FAILED"} */
  state = "RUNNING";
  /** @type {StatementJob | undefined} */
  job;
  /** @type {ResultSet | undefined} */
  result;
  /** @type {Completion | undefined} */
  completion;
  /** @type {ErrorInfo | undefined} */
  error;
  isTruncated = false;
  #controller = new AbortController();

  /**
   * @param {string} path
   * @param {object} body
   * @param {string} key
   */
  async run(path, body, key) {
    const { signal } = this.#controller;
    try {
      for await (const event of requestEvents(path, { body, key, signal })) {
        signal.throwIfAborted();
        this.#handle(event);
        redraw();
      }
      this.state = this.isTruncated ? "STOPPED" : "COMPLETED";
    } catch (error) {
      this.state = signal.aborted ? "STOPPED" : "FAILED";
      if (!signal.aborted) this.error = errorInfo(error);
    }
  }

  /** Closes the connection, which cancels a query. A job that an INSERT has submitted keeps running. */
  stop() {
    this.#controller.abort();
  }

  /** @param {ResultEvent} event */
  #handle(event) {
    if (event.type === "job") {
      this.job = event;
    } else if (event.type === "schema") {
      this.result = new ResultSet(event.columns, this.job);
    } else if (event.type === "rows" && this.result) {
      for (const [index, row] of event.rows.entries()) this.result.apply(row, event.changes?.[index] ?? "+I");
      this.isTruncated = this.result.size > RESULT_ROWS_MAX;
      if (this.isTruncated) this.stop();
    } else if (event.type === "done") {
      this.completion = event;
      this.isTruncated = event.truncated;
    }
  }
}

/** @param {Execution} execution */
export function resultCard({ state, job, result, completion, error, isTruncated }) {
  const isLive = state === "RUNNING" && job?.is_query === true;
  const finding = isLive && job.id !== "" && !result?.size && api.job(job.id).data?.diagnosis?.findings[0];
  const messages = [
    error && errorNotice(error),
    finding && findingNotice(finding),
    isTruncated &&
      notice(
        "warn",
        `The result is incomplete: the query was stopped after ${count(RESULT_ROWS_MAX)} rows.`,
        "Run the command above to get all rows.",
      ),
    job && !job.is_query && notice("good", "The job is submitted.", link(["jobs", job.id], job.name)),
    ...((completion ?? job)?.warnings ?? []).map((warning) => notice("warn", warning)),
    completion?.text && h("pre", {}, completion.text),
  ];
  const isNewestFirst = job?.is_endless === true && !job.has_changes && job.order.length === 0;
  const notes = [
    result && plural(result.size, "row"),
    result && isNewestFirst && "newest first",
    isLive && `at most ${count(CHANGES_PER_SECOND_MAX)} changes per second`,
  ];
  return card(
    "Result",
    [
      h("small", {}, notes.filter(Boolean).join(" · ")),
      h("span", { role: "status" }, stateBadge(state)),
      result && h("button", { onclick: () => download(result) }, "Download CSV"),
    ],
    messages.some(Boolean) && h("div.padded.stack", {}, messages),
    result && resultTable(result, isNewestFirst),
    result && pager(result.size),
  );
}

/**
 * Saves all rows that the result has now, with their whole values.
 * @param {ResultSet} result
 */
function download(result) {
  const file = new Blob([spreadsheetCsv(result.visibleColumns, result.rows())], { type: "text/csv" });
  const anchor = Object.assign(document.createElement("a"), {
    href: URL.createObjectURL(file),
    download: "result.csv",
  });
  anchor.click();
  URL.revokeObjectURL(anchor.href);
}

/**
 * @param {ResultSet} result
 * @param {boolean} isNewestFirst
 */
function resultTable(result, isNewestFirst) {
  const { offset, limit } = pageRange();
  const rows = isNewestFirst ? result.rows().reverse() : result.rows();
  /** @type {Column<unknown[]>[]} */
  const columns = result.visibleColumns.map((column, index) => [
    column.name,
    (row) => cell(row[index]),
    isNumeric(column) ? "number" : undefined,
  ]);
  return h("div.results", {}, table(rows.slice(offset, offset + limit), columns));
}

/** @param {unknown} value */
function cell(value) {
  if (value === null) return h("em.muted", {}, "NULL");
  const text = cellText(value);
  return text.length > CELL_CHARACTERS_MAX ? `${text.slice(0, CELL_CHARACTERS_MAX)}…` : text;
}
