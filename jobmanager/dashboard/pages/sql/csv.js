/** @file Converts a result to CSV for a spreadsheet, in which no value can become a formula. */

/** @import {ResultColumn} from "../../api/types.js" */

import { cellText, isNumeric } from "./result-set.js";

/** Without this mark, Excel reads the file in the machine's legacy character set. */
const BYTE_ORDER_MARK = "\ufeff";

/**
 * Returns a header and the rows. NULL is an empty field, and an empty string is a pair of quotes.
 * @param {ResultColumn[]} columns
 * @param {unknown[][]} rows
 */
export function spreadsheetCsv(columns, rows) {
  const header = columns.map(({ name }) => textField(name));
  const lines = rows.map((row) => columns.map((column, index) => field(row[index], column)));
  return BYTE_ORDER_MARK + [header, ...lines].map((fields) => `${fields.join(",")}\r\n`).join("");
}

/**
 * @param {unknown} value
 * @param {ResultColumn} column
 */
function field(value, column) {
  if (value === null) return "";
  const text = cellText(value);
  return isNumeric(column) && Number.isFinite(Number(text)) ? text : textField(text);
}

/** @param {string} text */
function textField(text) {
  const inert = /^(\s*[=+@-]|[\t\r])/.test(text) ? `'${text}` : text;
  // Semicolons and tabs separate fields in some locales.
  return inert === "" || /[",;\t\r\n]/.test(inert) ? `"${inert.replaceAll('"', '""')}"` : inert;
}
