/** @file A text area with SQL highlighting. */

import { h } from "../../core/dom.js";

const KEYWORDS = new Set(
  `ALL ALTER AND AS ASC BEGIN BETWEEN BY CASE CAST CREATE CROSS DESC DESCRIBE DISTINCT DROP ELSE END EXCEPT EXECUTE
  EXISTS EXPLAIN FALSE FOR FROM FULL GROUP HAVING IF IN INNER INSERT INTERSECT INTERVAL INTO IS JOIN KEY LEFT LIKE LIMIT
  NOT NULL ON OR ORDER OUTER OVER PARTITION PRIMARY RIGHT SELECT SET SHOW STATEMENT TABLE TEMPORARY THEN TRUE UNION USE
  VALUES VIEW WATERMARK WHEN WHERE WITH`.split(/\s+/),
);

/** Matches a comment, a string, a quoted identifier or a word. */
const TOKEN = /(--.*|\/\*[^]*?\*\/|'[^']*'?|`[^`]*`|\w+)/;

/** @param {string} token */
function highlight(token) {
  if (token.startsWith("--") || token.startsWith("/*")) return h("span.sql-comment", {}, token);
  if (token.startsWith("'")) return h("span.sql-string", {}, token);
  if (/^\d+$/.test(token)) return h("span.sql-number", {}, token);
  return KEYWORDS.has(token.toUpperCase()) ? h("span.sql-keyword", {}, token) : token;
}

/**
 * @param {string} text
 * @param {{onChange: (text: string) => void, onRun: () => void}} listeners
 */
export function editor(text, { onChange, onRun }) {
  return h(
    "div.editor",
    {},
    h("pre", { "aria-hidden": "true" }, text.split(TOKEN).map(highlight), "\n"),
    h("textarea", {
      "aria-label": "SQL",
      spellcheck: "false",
      autocapitalize: "off",
      value: text,
      oninput: ({ target }) => onChange(target.value),
      onkeydown: (event) => {
        if (event.key !== "Enter" || !(event.ctrlKey || event.metaKey)) return;
        event.preventDefault();
        onRun();
      },
    }),
  );
}
