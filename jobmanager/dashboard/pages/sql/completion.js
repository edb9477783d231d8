/** @file Finds the tables and columns that can complete the word before the cursor. */

import { identifier, isComment, isKeyword, isWord, tokenize } from "./tokens.js";

/**
 * A table or a column, with the text that refers to it in a statement, and its type or another remark.
 * @typedef {{name: string, text: string, detail: string}} Name
 * @typedef {Name & {columns: Name[]}} Table
 */

const SUGGESTIONS_MAX = 8;
const BEFORE_TABLE = new Set(["FROM", "JOIN", "INTO", "TABLE", "DESCRIBE", "OVERWRITE"]);

/**
 * Returns the suggestions, and the position from which they replace the text up to the cursor.
 * @param {string} text
 * @param {number} cursor
 * @param {Table[]} tables
 * @returns {{start: number, prefix: string, isQualified: boolean, suggestions: Name[]}}
 */
export function complete(text, cursor, tables) {
  const before = tokenize(text.slice(0, cursor));
  const last = before.at(-1) ?? "";
  const prefix = isWord(last) ? last : "";
  const start = cursor - prefix.length;
  const context = significant(prefix ? before.slice(0, -1) : before);
  const isQualified = context.at(-1) === ".";
  if (isComment(last) || /^['"`\d]/.test(last)) return { start, prefix, isQualified, suggestions: [] };

  // A statement often names its tables after the cursor.
  const after = significant(tokenize(text.slice(cursor)));
  const statement = [
    ...context.slice(context.lastIndexOf(";") + 1),
    ...(after.includes(";") ? after.slice(0, after.indexOf(";")) : after),
  ];
  const used = tables.filter((table) => statement.some((token) => isNameOf(token, table)));
  /** @type {Name[]} */
  let names = [...used.flatMap(({ columns }) => columns), ...tables];
  if (isQualified) names = used.find((table) => isCalled(table, context.at(-2), statement))?.columns ?? [];
  else if (BEFORE_TABLE.has(context.at(-1)?.toUpperCase() ?? "")) names = tables;

  const matches = names.filter(({ name }) => name.toLowerCase().startsWith(prefix.toLowerCase()));
  // After a whole word, Enter must start a new line.
  const isWhole = isKeyword(prefix) || matches.some((name) => name.text === prefix);
  const distinct = matches.filter((name, index) => matches.findIndex((other) => other.text === name.text) === index);
  return { start, prefix, isQualified, suggestions: isWhole ? [] : distinct.slice(0, SUGGESTIONS_MAX) };
}

/**
 * Returns whether a token names a table.
 * @param {string} token
 * @param {Name} table
 */
function isNameOf(token, { name, text }) {
  return token === text || token === identifier(name) || token === `\`${name}\``;
}

/** @param {string[]} tokens */
function significant(tokens) {
  return tokens.filter((token) => token.trim() !== "" && !isComment(token));
}

/**
 * Returns whether `qualifier` is the name or an alias of a table.
 * @param {Table} table
 * @param {string | undefined} qualifier
 * @param {string[]} statement
 */
function isCalled(table, qualifier, statement) {
  return statement.some((token, index) => {
    const alias = statement[index + (statement[index + 1]?.toUpperCase() === "AS" ? 2 : 1)];
    return isNameOf(token, table) && (token === qualifier || alias === qualifier);
  });
}
