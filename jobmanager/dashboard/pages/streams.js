/** @file The streams of the stream store, and the lag of their reader groups. */

/** @import {Group, Partition, Pin, Stream, StreamRecord} from "../api/types.js" */

import * as api from "../api/resources.js";
import { card, command, link, pageHeader, stack } from "../components/layout.js";
import { bar, loaded, withCode } from "../components/status.js";
import { pager, pageRange, table } from "../components/table.js";
import { h } from "../core/dom.js";
import { bytes, count, MISSING, weir } from "../core/format.js";
import { parameter, setParameters } from "../core/route.js";

const LAGGING_PARTITIONS_MAX = 4;
const VALUE_CHARACTERS_MAX = 500;

export function streamsPage() {
  const streams = api.streams(pageRange());
  return stack(
    pageHeader("Streams", { subtitle: "The streams of the stream store and their readers." }),
    card(
      "Streams",
      null,
      loaded(streams, ({ items }) => streamTable(items)),
      pager(streams.data?.total),
    ),
    groupCard(),
    command("weir stream list"),
  );
}

/** @param {string} name */
export function streamPage(name) {
  return stack(
    pageHeader(name),
    card("Partitions", null, loaded(api.stream(name), partitionTable)),
    previewCard(name),
    groupCard(name),
    card(
      "Pins",
      null,
      loaded(api.pins(name), ({ items }) => pinTable(items)),
    ),
    command(weir("stream", "describe", name)),
  );
}

/**
 * @param {Stream} stream
 * @param {(partition: Partition) => number} value
 */
function total({ partitions }, value) {
  return partitions?.reduce((sum, partition) => sum + value(partition), 0);
}

/** @param {Stream[]} streams */
function streamTable(streams) {
  const fault = (/** @type {Stream} */ stream) =>
    stream.fault?.message ?? stream.partitions?.find((partition) => partition.fault)?.fault;
  return table(
    streams,
    [
      ["Stream", (stream) => [link(["streams", stream.name]), h("small.problem.bad", {}, fault(stream))], "prose"],
      ["Partitions", (stream) => count(stream.partitions?.length), "number"],
      ["Records", (stream) => count(total(stream, ({ head, end }) => end - head)), "number"],
      ["Size", (stream) => bytes(total(stream, (partition) => partition.bytes)), "number"],
    ],
    { key: (stream) => stream.name, ifEmpty: withCode("No streams yet. Create one with `weir stream create`.") },
  );
}

/** @param {Stream} stream */
function partitionTable({ partitions = [] }) {
  const largest = Math.max(...partitions.map((partition) => partition.bytes));
  return table(partitions, [
    ["Partition", (row) => [row.partition, h("small.problem.bad", {}, row.fault)]],
    ["Head", (row) => count(row.head), "number"],
    ["End", (row) => count(row.end), "number"],
    ["Awaiting commit", (row) => count(row.end - row.stable_end), "number"],
    ["Size", (row) => bytes(row.bytes), "number"],
    ["Relative size", (row) => bar(bytes(row.bytes), [["accent", row.bytes / largest]]), "fill"],
  ]);
}

/**
 * Records are read only on request, because that needs another role than the rest of the page.
 * @param {string} name
 */
function previewCard(name) {
  const partitions = api.stream(name).data?.partitions?.length;
  const version = parameter("preview");
  const onclick = () => setParameters({ preview: String(Number(version) + 1) });
  return card(
    "Newest records",
    h("button", { onclick }, version ? "Refresh" : "Show records"),
    version && partitions ? loaded(api.newestRecords(name, partitions, version), recordTable) : null,
  );
}

/** @param {StreamRecord[]} records */
function recordTable(records) {
  const shown = (/** @type {string} */ text) =>
    h("code", {}, text.length > VALUE_CHARACTERS_MAX ? `${text.slice(0, VALUE_CHARACTERS_MAX)}…` : text);
  return table(
    records.toSorted((a, b) => a.partition - b.partition || b.offset - a.offset),
    [
      ["Partition", (record) => record.partition, "number"],
      ["Offset", (record) => count(record.offset), "number"],
      ["Key", (record) => (record.key === null ? MISSING : shown(record.key))],
      ["Value", (record) => shown(record.value), "prose"],
    ],
    { ifEmpty: "The end of the stream has no committed records." },
  );
}

/** @param {string} [stream] */
function groupCard(stream) {
  const groups = api.groups({ stream, ...pageRange("groups") });
  const note = h("small", {}, "The position of a job's group advances at each checkpoint.");
  return card(
    "Reader groups",
    note,
    loaded(groups, ({ items }) => groupTable(items)),
    pager(groups.data?.total, "groups"),
  );
}

/** @param {Group[]} groups */
function groupTable(groups) {
  return table(
    groups,
    [
      ["Group", (group) => group.name, "prose"],
      ["Stream", (group) => link(["streams", group.stream])],
      ["Job", ({ mode }) => (mode.job ? link(["jobs", mode.job], mode.job.slice(0, 8)) : MISSING)],
      ["Lag", (group) => count(group.lag), "number"],
      ["Largest lags", largestLags, "prose"],
    ],
    { key: (group) => group.name, ifEmpty: "No reader groups." },
  );
}

/** @param {Group} group */
function largestLags({ partition_lag }) {
  const lags = Object.entries(partition_lag)
    .filter(([, lag]) => lag > 0)
    .sort(([, a], [, b]) => b - a);
  return (
    lags
      .slice(0, LAGGING_PARTITIONS_MAX)
      .map(([partition, lag]) => `partition ${partition}: ${count(lag)}`)
      .join(" · ") || MISSING
  );
}

/** @param {Pin[]} pins */
function pinTable(pins) {
  return table(
    pins,
    [
      ["Holder", (pin) => pin.holder, "prose"],
      ["Records held", (pin) => count(pin.held_records), "number"],
      ["Size", (pin) => bytes(pin.held_bytes), "number"],
    ],
    { ifEmpty: "No snapshot protects records of this stream from deletion." },
  );
}
