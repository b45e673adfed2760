// The leader's samples of the last hour. They fill the charts wherever the page has no samples of its own.

import { get, path } from "./api.js";

/**
 * @typedef {object} Sample
 * @property {number} at The time by the browser's clock, in milliseconds.
 * @property {number | null} [sourceRate]
 * @property {number | null} [rate]
 * @property {number | null} [lag]
 * @property {number | null} [errorRate]
 * @property {number | null} [rowRate]
 * @property {number | null} [lagSeconds]
 * @property {number} [intervalMs] The time between two of the leader's samples. Absent in the page's own.
 */

/**
 * @typedef {object} LoadHistory The response of `GET /load/history`.
 * @property {string} time
 * @property {number} interval_ms
 * @property {({ time: string } & Partial<Record<Figure, number | null>>)[]} samples
 */

/** @typedef {"source_rate" | "sink_rate" | "lag" | "error_rate" | "row_rate" | "lag_ms"} Figure */

const REFRESH_MS = 60_000;

/** @type {Map<string | symbol, { at: number, samples: Sample[] }>} */
const fetched = new Map();

// The totals depend on the user's roles, and only the current view needs its samples.
addEventListener("userchange", () => fetched.clear());
addEventListener("hashchange", () => fetched.clear());

/** @param {number | null} [ms] */
export const toSeconds = (ms) => (ms == null ? null : Math.round(ms / 100) / 10);

/**
 * Fetches the leader's samples, unless they are recent. Never fails.
 * @param {string | symbol} key A connector's name, or `CLUSTER`.
 */
export async function fetchHistory(key) {
  const previous = fetched.get(key);
  if (previous && Date.now() - previous.at < REFRESH_MS) return;
  const entry = { at: Date.now(), samples: previous?.samples ?? [] };
  fetched.set(key, entry);
  const isConnector = typeof key === "string";
  /** @type {LoadHistory | null} */
  const history = await get(isConnector ? path`connectors/${key}/load/history` : "load/history").catch(
    // The view's own requests report an outage. The live samples still show.
    () => null,
  );
  if (!history) return;
  const clockOffset = Date.now() - Date.parse(history.time);
  entry.samples = history.samples.map(({ time, source_rate, sink_rate, lag, error_rate, row_rate, lag_ms }) => ({
    at: Date.parse(time) + clockOffset,
    sourceRate: source_rate,
    rate: isConnector ? (sink_rate ?? source_rate) : sink_rate,
    lag,
    errorRate: error_rate,
    rowRate: row_rate,
    lagSeconds: toSeconds(lag_ms),
    intervalMs: history.interval_ms,
  }));
}

/**
 * Returns the page's own samples together with the leader's, oldest first. The newest one is always the page's.
 * @param {string | symbol} key
 * @param {Sample[]} own
 */
export function withHistory(key, own) {
  const now = own.at(-1)?.at ?? 0;
  /** @param {Sample} sample */
  const fillsGap = ({ at, intervalMs = 0 }) =>
    at < now && own.every((other) => Math.abs(other.at - at) > intervalMs / 4);
  const past = fetched.get(key)?.samples.filter(fillsGap) ?? [];
  // Start at the first known value, so that a new connector's charts are not mostly empty.
  const first = past.findIndex(({ sourceRate, rate, lag }) => (sourceRate ?? rate ?? lag) != null);
  return first < 0 ? own : [...past.slice(first), ...own].sort((one, other) => one.at - other.at);
}
