/** @file Applies a query's changelog to a table. BIGINT and DECIMAL values stay strings, so no digit is lost. */

/** @import {ResultColumn, StatementJob} from "../../api/types.js" */

export class ResultSet {
  /**
   * The rows by sequence number, in the order in which they are shown.
   * @type {Map<number, unknown[]>}
   */
  #rows = new Map();
  /**
   * The sequence numbers of the rows that a retraction matches.
   * @type {Map<string, number[]>}
   */
  #matches = new Map();
  /**
   * The number of retractions that arrived before their rows, with the same keys as `#matches`.
   * @type {Map<string, number>}
   */
  #earlyRetractions = new Map();
  #nextNumber = 0;
  /**
   * The number of the row that the previous change retracted for an update.
   * @type {number | undefined}
   */
  #updatedNumber;

  /**
   * @param {ResultColumn[]} columns
   * @param {Partial<StatementJob>} job
   */
  constructor(columns, { order = [], volatile_columns = [], hidden_columns = 0 } = {}) {
    this.columns = columns;
    this.visibleColumns = columns.slice(0, columns.length - hidden_columns);
    this.order = order;
    this.volatileColumns = volatile_columns;
  }

  get size() {
    return this.#rows.size;
  }

  /**
   * @param {unknown[]} row
   * @param {string} change `+I`, `-U`, `+U` or `-D`.
   */
  apply(row, change) {
    const key = JSON.stringify(row.filter((_, column) => !this.volatileColumns.includes(column)));
    const numbers = this.#matches.get(key) ?? [];
    const early = this.#earlyRetractions.get(key) ?? 0;
    if (change.startsWith("+") && early > 0) {
      this.#updatedNumber = undefined;
      if (early > 1) this.#earlyRetractions.set(key, early - 1);
      else this.#earlyRetractions.delete(key);
    } else if (change.startsWith("+")) {
      // An updated row keeps its position.
      const number = this.#updatedNumber ?? this.#nextNumber++;
      this.#updatedNumber = undefined;
      this.#rows.set(number, row);
      numbers.push(number);
      this.#matches.set(key, numbers);
    } else {
      // Remove a row whose volatile values match too, or else the oldest row.
      const text = JSON.stringify(row);
      const exact = numbers.findLastIndex((candidate) => JSON.stringify(this.#rows.get(candidate)) === text);
      const number = numbers.splice(Math.max(exact, 0), 1).pop();
      this.#updatedNumber = change === "-U" ? number : undefined;
      if (number === undefined) this.#earlyRetractions.set(key, early + 1);
      else this.#rows.delete(number);
      if (numbers.length === 0) this.#matches.delete(key);
    }
  }

  /** Returns the rows in the query's order, or else in order of arrival. */
  rows() {
    return [...this.#rows].sort(([i, a], [j, b]) => this.#compareRows(a, b) || i - j).map(([, row]) => row);
  }

  /**
   * @param {unknown[]} left
   * @param {unknown[]} right
   */
  #compareRows(left, right) {
    for (const { column, descending, nulls_first } of this.order) {
      if (left[column] === right[column]) continue;
      if (left[column] === null) return nulls_first ? -1 : 1;
      if (right[column] === null) return nulls_first ? 1 : -1;
      const a = sortKey(left[column], this.columns[column]);
      const b = sortKey(right[column], this.columns[column]);
      if (a !== b) return (a < b ? -1 : 1) * (descending ? -1 : 1);
    }
    return 0;
  }
}

/** @param {ResultColumn} column */
export function isNumeric({ type }) {
  return /^((TINY|SMALL|BIG)?INT|DECIMAL|FLOAT|DOUBLE|UInt\d+)\b/.test(type);
}

/** @param {unknown} value */
export function cellText(value) {
  return typeof value === "string" ? value : JSON.stringify(value);
}

/**
 * @param {unknown} value
 * @param {ResultColumn} column
 */
function sortKey(value, column) {
  // All values of a DECIMAL column have the same number of fractional digits.
  if (/^(BIGINT|DECIMAL)/.test(column.type)) return BigInt(String(value).replace(".", ""));
  if (value === "NaN" && isNumeric(column)) return Infinity;
  return isNumeric(column) ? Number(value) : cellText(value);
}
