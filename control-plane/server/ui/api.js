// Calls the REST API. A password or token is kept in memory only.

const READ_TIMEOUT_MS = 20_000;
const BYTES_PER_MS = 50;

let quietUntil = 0;

/** How many milliseconds polls must wait for the page to stay near 50 kB/s. */
export const backlogMs = () => Math.max(0, quietUntil - performance.now());

// "omit" keeps the browser from opening its own password dialog on a 401.
let login = { credentials: "omit" };

/** `{ credentials, authorization, proof }`: the mode of `fetch`, and the values of the headers if there are any. */
export function useLogin(next) {
  login = next;
}

/** A template tag that encodes each value as one segment. The server ignores the `;` that keeps `..` a name. */
export function path(parts, ...values) {
  const segments = values.map((value) => encodeURIComponent(value).replace(/^\.\.?$/, "$&;"));
  return String.raw(parts, ...segments);
}

/** Resolves to the text of the answer. An error has the server's message, and `status` if there was an answer. */
export async function send(method, url, body, as = login) {
  const headers = {};
  if (as.authorization) headers.Authorization = as.authorization;
  if (as.proof) headers["X-Towpath-Session"] = as.proof;
  if (body) headers["Content-Type"] = "application/json";
  const isRead = method === "GET";
  const response = await fetch(url, {
    method,
    headers,
    body: JSON.stringify(body),
    credentials: as.credentials,
    cache: "no-store",
    signal: isRead ? AbortSignal.timeout(READ_TIMEOUT_MS) : null,
  }).catch((cause) => {
    const message = `The control plane does not answer.${isRead ? "" : " It may have received the request."}`;
    throw Object.assign(new Error(message, { cause }), { isUnanswered: true });
  });
  const text = await response.text();
  if (isRead) quietUntil = performance.now() + backlogMs() + text.length / BYTES_PER_MS;
  if (response.ok) return text;
  const message = errorMessage(response, text);
  if (response.status === 401) dispatchEvent(new CustomEvent("unauthorized", { detail: message }));
  throw Object.assign(new Error(message), { status: response.status });
}

function errorMessage({ headers, status }, text) {
  // The body has Kafka Connect's message, which lists every plugin.
  const fix = headers.get("towpath-error-fix");
  if (fix && headers.get("towpath-error-code") === "unknown-class") {
    return `No worker has this connector class. ${decodeURIComponent(fix)}`;
  }
  const isJson = headers.get("Content-Type")?.includes("json");
  return (isJson && JSON.parse(text).message) || `The server answered with status ${status}.`;
}

/** Whether the same request may succeed later. */
export const isTransient = (error) => error.isUnanswered || error.status >= 502;

export const get = async (url) => JSON.parse(await send("GET", url));

/** Parses JSON so that `JSON.stringify` gives back the same numbers. A double cannot hold a 64-bit offset. */
export function parseExactly(text) {
  return JSON.parse(text, (_, value, context) => {
    if (typeof value !== "number") return value;
    if (JSON.rawJSON) return JSON.rawJSON(context.source);
    if (Number.isSafeInteger(value)) return value;
    throw new Error("This browser would round one of these numbers. Use a newer browser, or kcctl.");
  });
}
