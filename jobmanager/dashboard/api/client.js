/** @file Sends requests to the HTTP API. The token is kept for this tab only and is never placed in a URL or cookie. */

/** @import {ErrorInfo, ResultEvent} from "./types.js" */
/** @typedef {{method?: string, body?: object, key?: string, signal?: AbortSignal}} RequestOptions */

/** Several clusters can share an origin behind a proxy, so each path has its own token. */
const tokenKey = () => `weir.token:${location.pathname}`;

export function hasToken() {
  return sessionStorage.getItem(tokenKey()) !== null;
}

/** @param {string | null} token */
export function setToken(token) {
  if (token === null) sessionStorage.removeItem(tokenKey());
  else sessionStorage.setItem(tokenKey(), token);
}

/** An error that the server reported. */
class ApiError extends Error {
  /** @param {ErrorInfo} info */
  constructor(info) {
    super(info.message);
    this.info = info;
  }
}

/**
 * Describes what a request has thrown.
 * @param {unknown} error
 * @returns {ErrorInfo}
 */
export function errorInfo(error) {
  if (error instanceof ApiError) return error.info;
  return { code: "UNAVAILABLE", message: "the JobManager cannot be reached", detail: String(error) };
}

/**
 * Returns whether a request may succeed later, or may even have succeeded.
 * @param {ErrorInfo | undefined} error
 */
export function isTransient(error) {
  return error?.code === "UNAVAILABLE" || error?.code === "NOT_LEADER";
}

/** Creates an idempotency key. `crypto.randomUUID` is not available on pages that are served without TLS. */
export function newKey() {
  return [...crypto.getRandomValues(new Uint32Array(4))].map((part) => part.toString(16)).join("-");
}

/**
 * @param {string} path
 * @param {RequestOptions} options
 */
async function send(path, { body, method = body ? "POST" : "GET", key, signal }) {
  const headers = new Headers();
  if (hasToken()) headers.set("Authorization", `Bearer ${sessionStorage.getItem(tokenKey())}`);
  if (method !== "GET") {
    headers.set("Content-Type", "application/json");
    headers.set("Idempotency-Key", key ?? newKey());
  }
  const response = await fetch(`api/v1/${path}`, { method, headers, body: JSON.stringify(body), signal });
  if (response.ok) return response;
  const reply = await response.json().catch(() => null);
  throw reply?.error?.code ? new ApiError(reply.error) : new Error(`HTTP status ${response.status}`);
}

/**
 * Sends a request and returns its JSON response. The method defaults to POST if there is a body.
 * @template T
 * @param {string} path
 * @param {RequestOptions} options
 * @returns {Promise<T>}
 */
export async function request(path, options = {}) {
  return (await send(path, options)).json();
}

/**
 * Yields the events of a streamed response, and throws unless the last one is `done`.
 * @param {string} path
 * @param {RequestOptions} options
 * @returns {AsyncGenerator<ResultEvent>}
 */
export async function* requestEvents(path, options) {
  const reader = (await send(path, options)).body?.pipeThrough(new TextDecoderStream()).getReader();
  let partialLine = "";
  for (let chunk = await reader?.read(); chunk && !chunk.done; chunk = await reader?.read()) {
    const lines = (partialLine + chunk.value).split("\n");
    partialLine = lines.pop() ?? "";
    for (const line of lines.filter(Boolean)) {
      /** @type {ResultEvent} */
      const event = JSON.parse(line);
      if (event.type === "error") throw new ApiError(event.error);
      yield event;
      if (event.type === "done") return;
    }
  }
  throw new Error("the connection closed before the result was complete");
}
