// One pipeline: its verdict, its actions, and each target with its tables.

import { get, path } from "./api.js";
import { copyCharts, record, sum } from "./charts.js";
import { h, render } from "./dom.js";
import { poll } from "./feedback.js";
import { statusOf } from "./form-dialog.js";
import { verdictLabel } from "./health.js";
import { facts } from "./limits.js";
import { fetchHistory, toSeconds } from "./load-history.js";
import { nameControls } from "./messages.js";
import { connectorsOf } from "./overview.js";
import { actionButtons, controlLabels } from "./pipeline-actions.js";
import { findingList } from "./pipeline-findings.js";
import { NO_FILTER, tableStates } from "./pipeline-tables.js";
import { duration, healthOf, stateBadge } from "./pipelines.js";
import { size } from "./tasks.js";
import { confirmRepair, isRepairable, verificationLink, verificationSummary } from "./verify.js";
import { badge, button, empty, heading, linkTo } from "./widgets.js";

/** @import { ViewContext } from "./overview.js" */
/** @import { Filter } from "./pipeline-tables.js" */
/** @import { Pipeline, Target } from "./pipelines.js" */

/** @param {string} name */
const connectorLink = (name) => h("a", { href: linkTo(name) }, name);

/**
 * @param {string} name
 * @param {string[]} actions
 */
const connectorLinks = (name, actions) => [
  connectorLink(name),
  actions.includes("connector.logs") && [" · ", h("a", { href: linkTo(name, "log") }, "Log")],
  actions.includes("connector.events") && [" · ", h("a", { href: linkTo(name, "events") }, "Events")],
];

/**
 * Returns the actions that the user's roles allow for every one of the connectors.
 * @param {string[]} connectors
 */
async function commonActions(connectors) {
  /** @type {{ actions: string[] }[]} */
  const all = await Promise.all(connectors.map((name) => get(`permissions?connector=${encodeURIComponent(name)}`)));
  return all[0].actions.filter((name) => all.every(({ actions }) => actions.includes(name)));
}

/** @param {Target} target */
async function recordSample({ sink, lag_ms }) {
  /** @typedef {{ load?: Record<string, number> }} Task */
  /** @type {[{ tasks: Task[], committed_lag: number | null } | null, void]} */
  const [load] = await Promise.all([
    // The pipeline's own request reports an outage or a deleted sink.
    get(path`connectors/${sink}/load`).catch(() => null),
    fetchHistory(sink),
  ]);
  /** @param {string} field */
  const total = (field) => sum(load?.tasks ?? [], (/** @type {Task} */ task) => task.load?.[field]);
  record(sink, {
    sourceRate: null,
    errorRate: null,
    rate: total("out_per_second"),
    lag: load?.committed_lag ?? total("lag"),
    errors: total("errors"),
    rowRate: total("rows_per_second"),
    lagSeconds: toSeconds(lag_ms),
  });
}

/**
 * Resolves to the WAL that a PostgreSQL source retains, if its task is measuring that.
 * @param {Pipeline} pipeline
 * @returns {Promise<number | null | undefined>}
 */
async function readRetainedBytes({ source }) {
  // The pipeline's own request reports an outage or a deleted source.
  const load = await get(path`connectors/${source}/load`).catch(() => null);
  return load?.tasks[0]?.load?.progress?.retained_bytes;
}

/**
 * @param {Pipeline} pipeline
 * @param {number | null | undefined} retainedBytes
 * @param {string[]} actions
 */
function sourceCard({ source, source_url, ordered }, retainedBytes, actions) {
  /** @type {[string, unknown][]} */
  const entries = [
    ["Connector", connectorLinks(source, actions)],
    ["Format", ordered ? "Ordered" : "Topic per table"],
  ];
  if (retainedBytes != null) entries.push(["Retained WAL", size(retainedBytes)]);
  return h("section.card", { "data-key": source }, h("h2.bar", "Source", h("code", source_url)), facts(entries));
}

/**
 * Offers a repair if the last verification found a difference, or if an earlier one did that is still unresolved.
 * @param {Pipeline} pipeline
 * @param {Target} target
 */
function repairButton({ source, ordered, reasons }, { sink, last_verification: last }) {
  const different = last && isRepairable(last.result) ? last : null;
  const isUnresolved = reasons.some(({ code, connector }) => code === "copy-differs" && connector === sink);
  if (last?.result.state === "RUNNING" || !(different || isUnresolved)) return null;
  const copy = { isOrdered: ordered, extra: different?.result.counts?.extra };
  return button("Repair…", () => confirmRepair(source, different?.request ?? { sink, tables: [] }, copy));
}

/**
 * @param {Pipeline} pipeline
 * @param {Target} target
 * @param {Node} tables
 * @param {string[]} actions
 */
function targetCard(pipeline, target, tables, actions) {
  const { source, ordered } = pipeline;
  const { sink, url, lag_ms, activity, last_verification: last } = target;
  const verification = last && h("a.verification", { href: verificationLink(source, last) }, verificationSummary(last));
  // A repair has no action of its own. Like a backfill, it needs the editor role.
  const repair = actions.includes("connector.backfill") && repairButton(pipeline, target);
  /** @type {[string, unknown][]} */
  const entries = [
    ["Connector", connectorLinks(sink, actions)],
    ["Lag", duration(lag_ms)],
    ["Last verification", [verification ?? "None", repair]],
  ];
  if (activity) entries.push(["In progress", activity]);
  return h(
    "section.card",
    { "data-key": sink, "aria-label": `Target of ${sink}` },
    h("h2.bar", "Target", h("code", url)),
    copyCharts(sink, ordered ? "rowRate" : "rate"),
    facts(entries),
    tables,
  );
}

/**
 * @param {HTMLElement} root
 * @param {ViewContext} context
 * @param {string} name
 */
export function pipelineView(root, { signal }, name) {
  const [status, controls, body] = [h("div.bar", { role: "status" }), h("div.bar"), h("div.stack", empty("Loading…"))];
  root.append(
    h("p", h("a", { href: "#/pipelines" }, "‹ Pipelines")),
    h("div.bar.title", h("div.bar.grow", heading(name), status), controls),
    body,
  );
  /** @type {Map<string, Filter>} */
  const filters = new Map();
  /** @type {string[]} */
  let allowed = [];
  /** @type {number | null | undefined} */
  let retainedBytes;
  /** @param {Pipeline} pipeline */
  const draw = (pipeline) => {
    const targets = pipeline.targets.map((target) => {
      const filter = filters.get(target.sink) ?? NO_FILTER;
      const tables = tableStates(target.tables, filter, (change) => {
        filters.set(target.sink, { ...filter, ...change });
        draw(pipeline);
      });
      return targetCard(pipeline, target, tables, allowed);
    });
    const health = findingList("Health", pipeline.reasons, connectorLink);
    render(body, health, sourceCard(pipeline, retainedBytes, allowed), targets);
  };
  poll(signal, async () => {
    /** @type {Pipeline | undefined} */
    const pipeline = await get(path`pipelines/${name}`).catch((error) => {
      if (statusOf(error) !== 404 && statusOf(error) !== 403) throw error;
      render(status, badge(statusOf(error) === 404 ? "NOT_FOUND" : "FORBIDDEN"));
      render(controls);
      render(body, empty(error.message));
    });
    if (!pipeline) return;
    [retainedBytes] = await Promise.all([readRetainedBytes(pipeline), ...pipeline.targets.map(recordSample)]);
    allowed = await commonActions(connectorsOf(pipeline));
    nameControls(signal, controlLabels(pipeline, allowed));
    render(status, stateBadge(pipeline), verdictLabel(healthOf(pipeline)));
    render(controls, actionButtons(pipeline, allowed, signal));
    draw(pipeline);
  });
}
