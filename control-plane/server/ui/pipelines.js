// The list of pipelines, and the figures that it shares with the view of one pipeline.

import { get } from "./api.js";
import { h, render } from "./dom.js";
import { poll } from "./feedback.js";
import { healthCell } from "./health.js";
import { toReason } from "./pipeline-findings.js";
import { badge, empty, heading, table } from "./widgets.js";

/** @import { ViewContext } from "./overview.js" */
/** @import { Finding } from "./pipeline-findings.js" */
/** @import { CopyTable } from "./pipeline-tables.js" */
/** @import { Column, Verification } from "./verify.js" */

/**
 * @typedef {object} Target
 * @property {string} sink
 * @property {string} url
 * @property {number | null} lag_ms
 * @property {boolean} is_complete
 * @property {string | null} activity
 * @property {CopyTable[]} tables
 * @property {Verification | null} last_verification
 */

/**
 * @typedef {object} Pipeline
 * @property {string} name
 * @property {boolean} ordered
 * @property {string} source
 * @property {string} source_url
 * @property {string} verdict
 * @property {Finding[]} reasons
 * @property {string} state
 * @property {number | null} lag_ms
 * @property {boolean} is_complete
 * @property {Target[]} targets
 */

/** @param {string} name */
export const pipelineLink = (name) => `#/pipelines/${encodeURIComponent(name)}`;

/** @param {number | null} ms */
export function duration(ms) {
  if (ms == null) return "Unknown";
  const [seconds, minutes] = [Math.round(ms / 1000), Math.round(ms / 60_000)];
  if (seconds < 120) return `${seconds} s`;
  return minutes < 120 ? `${minutes} min` : `${Math.floor(minutes / 60)} h ${minutes % 60} min`;
}

/** @param {Pipeline} pipeline */
export const healthOf = ({ verdict, reasons }) => ({
  verdict: verdict.toLowerCase(),
  reasons: reasons.map(toReason),
  is_partial: false,
});

/** @param {Pipeline} pipeline */
export function stateBadge({ state, verdict, is_complete }) {
  if (state !== "RUNNING") return badge(state);
  if (verdict === "FAILING") return h("span.badge.warn", { title: "A problem keeps changes from arriving." }, "Waiting");
  return is_complete
    ? h("span.badge.good", { title: "Every table is loaded and live." }, "Following changes")
    : h("span.badge.info", { title: "A table is loading or parked, or its state is unknown." }, "Incomplete");
}

/** @type {Column<Pipeline>[]} */
const COLUMNS = [
  {
    title: "Name",
    cell: ({ name, ordered }) => [
      h("a", { href: pipelineLink(name) }, name),
      h("small.detail", ordered ? "Ordered" : "Topic per table"),
    ],
  },
  {
    title: "Source and targets",
    style: "wide",
    cell: ({ source_url, targets }) => [
      h("code", source_url),
      targets.map(({ url }) => h("p", "→\u00a0", h("code", url))),
    ],
  },
  { title: "Health", style: "health wide", cell: (pipeline) => healthCell(healthOf(pipeline)) },
  { title: "State", cell: stateBadge },
  {
    title: "Lag",
    style: "unbroken",
    cell: ({ lag_ms }) => (lag_ms == null ? "Unknown" : `${duration(lag_ms)} behind`),
  },
];

/** @param {boolean} mayCreate */
const introduction = (mayCreate) =>
  h(
    "div.stack.empty",
    h("h2", "No pipelines yet"),
    h(
      "p.muted",
      "A pipeline copies PostgreSQL, MySQL or MariaDB tables to a database or a search index, and keeps the copy up to date.",
    ),
    mayCreate
      ? h(
          "p",
          h("a", { href: "#/new-pipeline" }, "Create one from two URLs"),
          ", or run ",
          h("code", "kcctl replicate"),
          ".",
        )
      : h("p.muted", "You see only the pipelines that your roles cover. Creating one needs the editor role."),
  );

/**
 * @param {HTMLElement} root
 * @param {ViewContext} context
 */
export function pipelinesView(root, { signal, may }) {
  const list = h("section.card.reflow", empty("Loading…"));
  const create = may("pipeline.create") && h("a.button.primary", { href: "#/new-pipeline" }, "New pipeline");
  root.append(h("div.bar.title", h("div.grow", heading("Pipelines")), create), list);
  poll(signal, async () => {
    /** @type {{ pipelines: Pipeline[] }} */
    const { pipelines } = await get("pipelines");
    const keyOf = (/** @type {Pipeline} */ { source }) => source;
    render(
      list,
      pipelines.length ? table("Pipelines", COLUMNS, pipelines, keyOf) : introduction(may("pipeline.create")),
    );
  });
}
