// The tables of a pipeline's target, with their states and loads. Only the first matches of the filter are drawn.

import { h } from "./dom.js";
import { gauge } from "./gauge.js";
import { withCode } from "./messages.js";
import { duration } from "./pipelines.js";
import { badge, button, empty, number, plural, table, words } from "./widgets.js";

/**
 * @typedef {object} CopyTable
 * @property {string} name
 * @property {string} state
 * @property {string} load
 * @property {number} loaded_rows
 * @property {number | null} estimated_rows
 * @property {number | null} remaining_ms
 * @property {number | null} restarts
 * @property {string | null} restart_reason
 * @property {string | null} reason
 * @property {string | null} fix
 * @property {{ column: string, rule: string, count: number }[]} changed_values
 */

/** @typedef {{ text: string, state: string, rows: number }} Filter */

const WORST_FIRST = ["PARKED", "LOADING", "UNKNOWN", "LIVE"];

/** @type {Filter} */
export const NO_FILTER = { text: "", state: "ALL", rows: 50 };

/**
 * Loads in progress come before those that wait. The server sorts by name, and that breaks ties.
 * @param {CopyTable} row
 */
const rank = ({ state, load }) => WORST_FIRST.indexOf(state) * 2 + Number(load !== "RECEIVING");

/** @param {CopyTable} row */
function progress({ state, load, loaded_rows, estimated_rows, remaining_ms }) {
  if (load === "WANTED" && state === "LOADING") return h("span.muted", "Waiting to be loaded");
  if (load !== "RECEIVING") return loaded_rows > 0 && h("span.muted", `Loaded ${plural(loaded_rows, "row")}`);
  // The estimate comes from the source's statistics, and can be too low.
  if (!estimated_rows || estimated_rows < loaded_rows) return loaded_rows > 0 && `${plural(loaded_rows, "row")} so far`;
  const remaining = remaining_ms == null ? "" : `, ${duration(remaining_ms)} left`;
  return gauge(
    `${number(loaded_rows)} of about ${number(estimated_rows)} rows${remaining}`,
    loaded_rows / estimated_rows,
  );
}

/** @param {CopyTable} row */
const details = (row) => [
  row.reason && h("p", withCode(row.reason)),
  row.fix && h("p", h("strong", "Fix: "), withCode(row.fix)),
  progress(row),
  row.restart_reason &&
    h("small.detail.warn", `Started over ${plural(row.restarts ?? 1, "time")}: `, withCode(row.restart_reason)),
  row.changed_values.map(({ column, rule, count }) =>
    h("small.detail.warn", "The rule ", h("code", rule), ` changed ${plural(count, "value")} of `, h("code", column)),
  ),
];

/** @type {import("./verify.js").Column<CopyTable>[]} */
const COLUMNS = [
  { title: "Table", cell: ({ name }) => name },
  { title: "State", cell: ({ state }) => badge(state) },
  { title: "Details", style: "wide", cell: details },
];

/**
 * @param {CopyTable[]} tables
 * @param {Filter} filter
 * @param {(change: Partial<Filter>) => void} change
 */
export function tableStates(tables, filter, change) {
  const inState = (/** @type {string} */ state) => tables.filter((row) => state === "ALL" || row.state === state);
  const chip = (/** @type {string} */ state) =>
    button(`${words(state)} ${inState(state).length.toLocaleString("en")}`, () => change({ state }), {
      "data-key": state,
      class: "chip",
      "aria-pressed": String(filter.state === state),
    });
  const terms = filter.text.toLowerCase().split(/\s+/);
  const matching = inState(filter.state)
    .filter(({ name }) => terms.every((term) => name.toLowerCase().includes(term)))
    .sort((one, other) => rank(one) - rank(other));
  const rows = matching.slice(0, filter.rows);
  const search = h("input.search", {
    type: "search",
    "aria-label": "Search tables",
    placeholder: "Search tables",
    value: filter.text,
    oninput: (/** @type {{ target: HTMLInputElement }} */ { target }) =>
      change({ text: target.value, rows: NO_FILTER.rows }),
  });
  const chips = h(
    "div.bar.grow",
    { role: "group", "aria-label": "Filter by state" },
    // Tables are unknown only during an outage.
    ["ALL", ...WORST_FIRST]
      .filter((state) => state !== "UNKNOWN" || filter.state === state || inState(state).length > 0)
      .map(chip),
  );
  return h(
    "div.stack.reflow.table-states",
    h("div.bar", chips, search),
    rows.length
      ? table("Table states", COLUMNS, rows, (/** @type {CopyTable} */ { name }) => name)
      : empty(tables.length ? "No table matches the filter." : "No tables have been reported."),
    h(
      "div.bar",
      { "data-key": "count" },
      h(
        "small.muted.grow",
        { role: "status" },
        `Showing ${rows.length.toLocaleString("en")} of ${plural(matching.length, "table")}`,
      ),
      rows.length < matching.length && button("Show more", () => change({ rows: filter.rows * 2 })),
    ),
  );
}
