/** @file Keeps the current page and its filters in the URL fragment, so that links work under any path prefix. */

import { redraw } from "./redraw.js";

/** @typedef {Record<string, string | number | boolean | null | undefined>} Parameters */

/** Returns the segments of the current path, such as `["jobs", "1422dc62"]`. */
export function currentPath() {
  const segments = location.hash.slice(1).split("?")[0].split("/").filter(Boolean);
  try {
    return segments.map(decodeURIComponent);
  } catch {
    return segments;
  }
}

function currentParameters() {
  return new URLSearchParams(location.hash.split("?")[1]);
}

/**
 * Returns a parameter of the current page, or an empty string.
 * @param {string} name
 */
export function parameter(name) {
  return currentParameters().get(name) ?? "";
}

/**
 * Changes parameters of the current page without adding a history entry.
 * @param {Parameters} changes
 */
export function setParameters(changes) {
  history.replaceState(null, "", href(currentPath(), { ...Object.fromEntries(currentParameters()), ...changes }));
  redraw();
}

/**
 * Returns the address of a page.
 * @param {string[]} path
 * @param {Parameters} [parameters]
 */
export function href(path, parameters) {
  return `#/${encodePath(path, parameters)}`;
}

/**
 * Encodes a relative URL, omitting empty parameters.
 * @param {string[]} path
 * @param {Parameters} parameters
 */
export function encodePath(path, parameters = {}) {
  const query = new URLSearchParams();
  for (const [name, value] of Object.entries(parameters)) if (value) query.set(name, String(value));
  return path.map(encodeURIComponent).join("/") + (query.size > 0 ? `?${query}` : "");
}
