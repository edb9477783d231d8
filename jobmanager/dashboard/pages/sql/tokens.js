/** @file Splits SQL into the tokens that highlighting and completion need. */

const KEYWORDS = new Set(
  `ALL ALTER AND AS ASC BEGIN BETWEEN BY CASE CAST CREATE CROSS DESC DESCRIBE DISTINCT DROP ELSE END EXCEPT EXECUTE
  EXISTS EXPLAIN FALSE FOR FROM FULL GROUP HAVING IF IN INNER INSERT INTERSECT INTERVAL INTO IS JOIN KEY LEFT LIKE LIMIT
  MATERIALIZED NOT NULL ON OR ORDER OUTER OVER PARTITION PRIMARY RIGHT SELECT SET SHOW STATEMENT TABLE TEMPORARY THEN
  TRUE UNION USE VALUES VIEW WATERMARK WHEN WHERE WITH`.split(/\s+/),
);

/** Matches a line comment, a hint, a block comment, a string, a quoted identifier, a word or any other character. */
const TOKEN =
  /--.*|\/\*\+(?:'[^'\n]*'|[^'])*?\*\/|\/\*[^]*?(?:\*\/|$)|'[^']*'?|(?:`[^`]*`)+|"[^"]*"|[\p{L}\p{N}_$]+|\s+|[^]/gu;

/**
 * Returns tokens that cover all of `text`.
 * @param {string} text
 * @returns {string[]}
 */
export function tokenize(text) {
  return text.match(TOKEN) ?? [];
}

/** @param {string} token */
export function isComment(token) {
  return token.startsWith("--") || token.startsWith("/*");
}

/** @param {string} token */
export function isKeyword(token) {
  return KEYWORDS.has(token.toUpperCase());
}

/** @param {string} token */
export function isWord(token) {
  return /^[\p{L}_][\p{L}\p{N}_$]*$/u.test(token);
}

/**
 * Returns a name as it must be written in a statement.
 * @param {string} name
 */
export function identifier(name) {
  return isWord(name) && !isKeyword(name) ? name : `\`${name.replaceAll("`", "``")}\``;
}
