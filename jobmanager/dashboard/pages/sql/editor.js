/** @file A text area with SQL highlighting, and with completion of tables and columns. */

/** @import {Name, Table} from "./completion.js" */

import { h } from "../../core/dom.js";
import { redraw } from "../../core/redraw.js";
import { complete } from "./completion.js";
import { isComment, isKeyword, tokenize } from "./tokens.js";

/**
 * The completion in progress. Only the focused editor can have one. It shows all names if the user has requested it.
 * @type {{cursor: number, selected: number, isRequested: boolean} | undefined}
 */
let completion;

/** @param {string} token */
function highlight(token) {
  if (isComment(token)) return h("span.sql-comment", {}, token);
  if (token.startsWith("'")) return h("span.sql-string", {}, token);
  if (/^\d+$/.test(token)) return h("span.sql-number", {}, token);
  return isKeyword(token) ? h("span.sql-keyword", {}, token) : token;
}

/**
 * @param {string} text
 * @param {{onChange: (text: string) => void, onRun: () => void, tables?: Table[]}} options
 */
export function editor(text, { onChange, onRun, tables = [] }) {
  const offer = offered(text, tables);
  return h(
    "div.editor",
    {},
    h("pre", { "aria-hidden": "true" }, tokenize(text).map(highlight), "\n"),
    h("textarea", {
      "aria-label": "SQL",
      "aria-autocomplete": "list",
      "aria-controls": offer && "suggestions",
      "aria-activedescendant": offer && `suggestion-${offer.selected}`,
      spellcheck: "false",
      autocapitalize: "off",
      value: text,
      oninput: (event) => {
        const { value, selectionEnd } = event.target;
        const isTyped = event instanceof InputEvent && event.inputType === "insertText";
        completion = isTyped ? { cursor: selectionEnd ?? 0, selected: 0, isRequested: false } : undefined;
        onChange(value);
      },
      onkeydown: (event) => {
        if (!handleKey(event, tables, onRun)) return;
        event.preventDefault();
        redraw();
      },
      onpointerdown: endCompletion,
      onblur: endCompletion,
    }),
    // An invisible copy of the preceding text puts the list below the word.
    offer && h("pre.before-word", {}, text.slice(0, offer.start), suggestionList(offer)),
  );
}

/**
 * Replaces the selection of the editor, or the text from `start` to the cursor.
 * @param {string} text
 * @param {number} [start]
 */
export function insert(text, start) {
  const area = document.querySelector("textarea");
  area?.setRangeText(text, start ?? area.selectionStart, area.selectionEnd, "end");
  area?.dispatchEvent(new Event("input"));
  area?.focus();
}

function endCompletion() {
  if (completion) redraw();
  completion = undefined;
}

/**
 * @param {string} text
 * @param {Table[]} tables
 */
function offered(text, tables) {
  if (!completion) return undefined;
  const { start, prefix, isQualified, suggestions } = complete(text, completion.cursor, tables);
  if (suggestions.length === 0 || !(prefix || isQualified || completion.isRequested)) return undefined;
  return { start, suggestions, selected: Math.min(completion.selected, suggestions.length - 1) };
}

/**
 * Returns whether the key is a command of the editor.
 * @param {KeyboardEvent} event
 * @param {Table[]} tables
 * @param {() => void} onRun
 */
function handleKey({ key, ctrlKey, metaKey, shiftKey, isComposing, target }, tables, onRun) {
  const area = /** @type {HTMLTextAreaElement} */ (target);
  // The text can be newer than the latest drawing.
  const offer = offered(area.value, tables);
  if (isComposing) return false;
  if (key === " " && ctrlKey) {
    completion = { cursor: area.selectionEnd, selected: 0, isRequested: true };
  } else if (key === "Enter" && (ctrlKey || metaKey)) {
    endCompletion();
    onRun();
  } else if (offer && completion && (key === "ArrowDown" || key === "ArrowUp")) {
    const count = offer.suggestions.length;
    completion.selected = (offer.selected + (key === "ArrowDown" ? 1 : count - 1)) % count;
    completion.isRequested = true;
  } else if (offer && !shiftKey && (key === "Tab" || (key === "Enter" && completion?.isRequested))) {
    // An unrequested suggestion leaves Enter alone, because the word may be complete, as an alias is.
    insert(offer.suggestions[offer.selected].text, offer.start);
  } else {
    // A character starts a new completion, and any other key may move the cursor away from the word.
    if (key !== "Shift") endCompletion();
    return false;
  }
  return true;
}

/** @param {{start: number, suggestions: Name[], selected: number}} offer */
function suggestionList({ start, suggestions, selected }) {
  const options = suggestions.map(({ name, text, detail }, index) =>
    h(
      "li",
      {
        id: `suggestion-${index}`,
        role: "option",
        "aria-selected": String(index === selected),
        onmousedown: (/** @type {MouseEvent} */ event) => {
          // The editor keeps the focus.
          event.preventDefault();
          insert(text, start);
        },
      },
      name,
      h("small", {}, detail),
    ),
  );
  return h("ul.suggestions", { id: "suggestions", role: "listbox", "aria-label": "Suggestions" }, options);
}
