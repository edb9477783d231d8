/**
 * @file Keeps the data of the current page up to date.
 *
 * A page calls `poll` for each resource while it is being drawn. The resource is then refreshed until a drawing no
 * longer asks for it. Each resource has at most one request in flight, and hidden tabs send no requests.
 */

/** @import {ErrorInfo} from "./types.js" */

import { redraw } from "../core/redraw.js";
import { errorInfo, isTransient } from "./client.js";

/**
 * @template T
 * @typedef {{data?: T, error?: ErrorInfo}} Resource
 */
/**
 * @template T
 * @typedef {(signal: AbortSignal, previous: T | undefined) => Promise<T>} Loader
 */

const REQUEST_TIMEOUT_MS = 60_000;
const RETRY_INTERVAL_MS = 3000;

/** @template T */
class Poller {
  /** @type {Resource<T>} */
  resource = {};
  isUsed = true;
  #timer = 0;
  #controller = new AbortController();

  /**
   * @param {Loader<T>} load
   * @param {number} intervalMs
   */
  constructor(load, intervalMs) {
    this.load = load;
    this.intervalMs = intervalMs;
  }

  async refresh() {
    this.stop();
    if (document.hidden) return;
    this.#controller = new AbortController();
    const stopped = this.#controller.signal;
    const signal = AbortSignal.any([stopped, AbortSignal.timeout(REQUEST_TIMEOUT_MS)]);
    /** @type {Resource<T>} */
    const next = await this.load(signal, this.resource.data).then(
      (data) => ({ data }),
      (error) => ({ error: errorInfo(error) }),
    );
    if (stopped.aborted) return;
    this.resource = isTransient(next.error) ? { ...this.resource, ...next } : next;
    const delayMs = isTransient(next.error) ? RETRY_INTERVAL_MS : this.intervalMs;
    // Every denied request is audited, so it is not repeated.
    if (Number.isFinite(delayMs) && next.error?.code !== "PERMISSION_DENIED")
      this.#timer = setTimeout(() => this.refresh(), delayMs);
    redraw();
  }

  stop() {
    clearTimeout(this.#timer);
    this.#controller.abort();
  }
}

/** @type {Map<string, Poller<any>>} */
const pollers = new Map();

/**
 * Returns the latest state of a resource. An infinite interval loads it only once.
 * @template T
 * @param {string} key
 * @param {number} intervalMs
 * @param {Loader<T>} load
 * @returns {Resource<T>}
 */
export function poll(key, intervalMs, load) {
  let poller = pollers.get(key);
  if (!poller) {
    poller = new Poller(load, intervalMs);
    pollers.set(key, poller);
    poller.refresh();
  }
  poller.isUsed = true;
  return poller.resource;
}

/** Discards the resources that were not asked for since the previous call. */
export function releaseUnused() {
  for (const [key, poller] of pollers) {
    if (!poller.isUsed) {
      poller.stop();
      pollers.delete(key);
    }
    poller.isUsed = false;
  }
}

/** Refreshes all resources now, except those that are loaded only once and have their data. */
export function refreshAll() {
  for (const poller of pollers.values()) {
    if (Number.isFinite(poller.intervalMs) || !poller.resource.data) poller.refresh();
  }
}

/** Returns an error that prevents data on the page from being refreshed. */
export function refreshError() {
  return [...pollers.values()].find(({ resource }) => resource.data && resource.error)?.resource.error;
}
