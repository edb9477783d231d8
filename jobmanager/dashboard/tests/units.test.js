/** @file Tests the modules that need no browser. */

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { test } from "node:test";

import { poll, refreshAll } from "../api/polling.js";
import { quote } from "../core/format.js";
import { layOut } from "../pages/job/graph-layout.js";
import { complete } from "../pages/sql/completion.js";
import { spreadsheetCsv } from "../pages/sql/csv.js";
import { ResultSet } from "../pages/sql/result-set.js";

test("a shell reads quoted words unchanged", () => {
  for (const word of ["plain", "two words", "it's", "'$HOME'", '`user` "x"', "a\\b\n*; !"]) {
    assert.equal(execFileSync("sh", ["-c", `printf %s ${quote(word)}`], { encoding: "utf8" }), word);
  }
});

test("an update keeps its position and a deletion removes one duplicate", () => {
  const result = new ResultSet([{ type: "STRING" }]);
  for (const change of ["+Ia", "+Ib", "+Ib", "-Ua", "+Uc", "-Db"]) result.apply([change[2]], change.slice(0, 2));
  assert.deepEqual(result.rows().flat(), ["c", "b"]);
});

test("a retraction cancels a row that arrives later", () => {
  const result = new ResultSet([{ type: "STRING" }]);
  for (const change of ["-Ua", "-Da", "+Ub", "+Ia", "+Ia", "+Ia"]) result.apply([change[2]], change.slice(0, 2));
  assert.deepEqual(result.rows().flat(), ["b", "a"]);
});

test("a retraction removes the row with the same volatile values, or else the oldest", () => {
  const result = new ResultSet([{ type: "STRING" }], { volatile_columns: [0] });
  for (const change of ["+Ia", "+Ib", "+Ic", "-Db", "-Dx"]) result.apply([change[2]], change.slice(0, 2));
  assert.deepEqual(result.rows().flat(), ["c"]);
});

test("large numbers are sorted exactly", () => {
  const sorted = [null, "9007199254740993.0", "9007199254740992.9", "10.0", "9.5", "-0.5"];
  const result = new ResultSet([{ type: "DECIMAL(20, 1)" }], {
    order: [{ column: 0, descending: true, nulls_first: true }],
  });
  for (const value of [...sorted].reverse()) result.apply([value], "+I");
  assert.deepEqual(result.rows().flat(), sorted);
});

test("a link that skips a column passes beside its box", () => {
  const links = [
    { from: 0, to: 1 },
    { from: 1, to: 2 },
    { from: 0, to: 2 },
  ];
  const { boxes, lanes } = layOut(new Map([0, 1, 2].map((id) => [id, 100])), links);
  assert.deepEqual(
    [boxes[1], ...lanes.flat()].map(({ column, y }) => `${column} ${y}`),
    ["1 0", "1 122"],
  );
});

test("polling waits for each response and pauses in a hidden tab", async (context) => {
  const timers = [];
  const requests = [];
  context.mock.method(globalThis, "setTimeout", (callback) => void timers.push(callback));
  globalThis.document = { hidden: false };
  const redrawn = new Promise((resolve) => (globalThis.requestAnimationFrame = resolve));
  poll("resource", 1000, () => new Promise((respond) => requests.push(respond)));
  assert.deepEqual([requests.length, timers.length], [1, 0]);
  requests[0]({});
  await redrawn;
  document.hidden = true;
  timers.pop()();
  assert.deepEqual([requests.length, timers.length], [1, 0]);
  document.hidden = false;
  refreshAll();
  assert.equal(requests.length, 2);
});

test("no value of a download is a formula, and numbers stay numbers", () => {
  for (const [type, value, field] of [
    ["STRING", "=1+1", "'=1+1"],
    ["STRING", " @a", "' @a"],
    ["STRING", "-5", "'-5"],
    ["STRING", '+"a",\nb', `"'+""a"",\nb"`],
    ["STRING", "a;=1", '"a;=1"'],
    ["STRING", "", '""'],
    ["STRING", null, ""],
    ["INT", -5, "-5"],
    ["BIGINT", "-9007199254740993", "-9007199254740993"],
    ["DECIMAL(3, 2)", "-1.50", "-1.50"],
    ["DOUBLE", "-Infinity", "'-Infinity"],
    ["ARRAY<INT>", [1, 2], '"[1,2]"'],
  ]) {
    assert.equal(spreadsheetCsv([{ name: "=a", type }], [[value, "hidden"]]), `\ufeff'=a\r\n${field}\r\n`);
  }
});

test("completion offers the names that fit at the cursor", () => {
  const named = (name) => ({ name, text: name.includes(" ") ? `\`${name}\`` : name });
  const tables = [
    { ...named("orders"), columns: ["id", "owner", "unit price"].map(named) },
    { ...named("users"), columns: ["id", "origin"].map(named) },
  ];
  for (const [text, expected] of [
    ["SELECT * FROM O|", ["orders"]],
    ["SELECT o| FROM orders; SELECT * FROM users", ["owner", "orders"]],
    ["SELECT un| FROM `orders`", ["`unit price`"]],
    ["SELECT i| FROM orders, users", ["id"]],
    ["SELECT u.| FROM orders JOIN users AS u", ["id", "origin"]],
    ["SELECT orders.o| FROM orders, users u", ["owner"]],
    ["SELECT * FROM orders /*+ OPTIONS('path' = 'a/*/b') */ WHERE ow|", ["owner"]],
    ["SELECT * FROM orders|", []],
    ["SELECT * FROM orders WHERE id = 1 OR|", []],
    ["SELECT 'o| FROM orders", []],
    ["-- FROM o|", []],
  ]) {
    const { suggestions } = complete(text.replace("|", ""), text.indexOf("|"), tables);
    assert.deepEqual(
      suggestions.map((name) => name.text),
      expected,
      text,
    );
  }
});
