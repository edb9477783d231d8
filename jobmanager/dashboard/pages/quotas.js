/** @file Shows the usage of each quota as bars. */

/** @import {Quota} from "../api/types.js" */

import * as api from "../api/resources.js";
import { card, command, empty, link, pageHeader, stack } from "../components/layout.js";
import { badge, bar, loaded, withCode } from "../components/status.js";
import { pager, pageRange } from "../components/table.js";
import { h } from "../core/dom.js";
import { bytes, count, duration, label } from "../core/format.js";

/**
 * The formats of the dimensions that are not counts.
 * @type {Record<string, typeof count>}
 */
const FORMATS = {
  bytes,
  stream_bytes: bytes,
  wal_bytes: bytes,
  pinned_bytes: bytes,
  memory_bytes: bytes,
  spill_bytes: bytes,
  age: duration,
};
const NEARLY_FULL = 0.8;

export function quotasPage() {
  const quotas = api.quotas({ limited: true, ...pageRange() });
  const none = h("div.card", {}, empty(withCode("No limits are set. Set one with `weir quota set`.")));
  return stack(
    pageHeader("Quotas", { subtitle: "The limits of the cluster, namespaces, owners and jobs." }),
    loaded(quotas, ({ items }) => (items.length > 0 ? h("div.columns", {}, items.map(quotaCard)) : none)),
    pager(quotas.data?.total),
    command("weir quota list"),
  );
}

/** @param {Quota} quota */
function quotaCard(quota) {
  const consumers = quota.consumers.map((entry) =>
    h("small.row.spread", {}, link(["snapshots", entry.snapshot]), bytes(entry.bytes)),
  );
  return card(
    quota.level,
    null,
    h(
      "div.padded.stack",
      {},
      quotaBars(quota),
      consumers.length > 0 && h("div.field", {}, h("small", {}, "Largest snapshots"), consumers),
    ),
  );
}

/**
 * Draws a bar for each of the named dimensions that has a limit.
 * @param {Quota} quota
 */
export function quotaBars({ dimensions }, names = Object.keys(dimensions)) {
  return names.flatMap((name) => {
    const { used, limit } = dimensions[name];
    if (limit === null) return [];
    // This limit is a lower bound, so it cannot fill up.
    if (name === "minimum_interval") return h("div.row.spread", {}, label(name), h("span", {}, duration(limit)));
    const format = FORMATS[name] ?? count;
    const share = limit === 0 ? 1 : (used ?? 0) / limit;
    const usage = `${format(used)} of ${format(limit)}`;
    return h(
      "div.field",
      {},
      h("div.row.spread", {}, label(name), share >= 1 && badge("bad", "Exhausted"), h("span", {}, usage)),
      bar(`${label(name)}: ${usage}`, [[usageTone(share), share]]),
    );
  });
}

/** @param {number} share */
function usageTone(share) {
  if (share >= 1) return "bad";
  return share >= NEARLY_FULL ? "amber" : "accent";
}
