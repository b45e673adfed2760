// The workers view: each worker's labels, load and memory, and the buttons that drain and undrain it.

import { get, path, send } from "./api.js";
import { h, render } from "./dom.js";
import { action, announce, ask, poll } from "./feedback.js";
import { bytes, gauge } from "./gauge.js";
import { rebalanceCard } from "./rebalance.js";
import { badge, button, empty, heading, number, plural, table, time } from "./widgets.js";

/** @import { ViewContext } from "./overview.js" */

/**
 * @typedef {object} Worker
 * @property {string} name
 * @property {string} version
 * @property {string | null} state
 * @property {number} units Tasks and connector instances.
 * @property {number} tasks
 * @property {Record<string, string>} labels
 * @property {string | null} zone
 * @property {number} load
 * @property {number} cpu_cores
 * @property {number} bytes_per_second
 * @property {string[]} obstacles
 * @property {string} [lost_time]
 * @property {string | null} problem
 * @property {Process | null} process
 */

/**
 * @typedef {object} Process
 * @property {number | null} memory_bytes
 * @property {number} [memory_budget_bytes]
 * @property {boolean} [is_under_memory_pressure]
 * @property {{ memory_bytes: number }} [plugins]
 */

/** @param {Worker} worker */
function nameCell({ name, version, labels, problem, obstacles }) {
  const tags = Object.entries(labels).map(([key, value]) => h("code.tag", `${key}=${value}`));
  return [
    h("strong", name),
    h("div.tags", version && h("small.muted", `Version ${version}`), tags),
    problem && h("small.detail.bad", `No statistics: ${problem}`),
    obstacles.map((obstacle) => h("small.detail.warn", `Cannot finish draining: ${obstacle}`)),
  ];
}

/** @param {Worker} worker */
const stateCell = ({ state, units, lost_time }) => [
  badge(state === "DRAINING" && units === 0 ? "DRAINED" : (state ?? "UNKNOWN")),
  lost_time && h("small.detail", "Since ", time(lost_time)),
];

/** @param {Worker} worker */
function memoryCell({ process }) {
  if (process?.memory_bytes == null) return h("span.muted", "–");
  const { memory_bytes: used, memory_budget_bytes: budget, is_under_memory_pressure, plugins } = process;
  const inPlugins = plugins && h("small.detail", `Plus ${bytes(plugins.memory_bytes)} in plugin processes`);
  if (!budget) return [bytes(used), h("small.detail", "No budget"), inPlugins];
  return [
    gauge([bytes(used), h("span.muted", ` of ${bytes(budget)}`)], used / budget, is_under_memory_pressure && "bad"),
    is_under_memory_pressure
      ? h("small.detail.bad", h("strong", "Memory pressure"))
      : h("small.detail", `${Math.round((used / budget) * 100)}% of the budget`),
    inPlugins,
  ];
}

/**
 * @param {Worker} worker
 * @param {number} highest The load of the busiest worker.
 */
function loadCell({ state, tasks, load, cpu_cores, bytes_per_second }, highest) {
  if (state === "LOST") return h("span.muted", "–");
  // A measured task counts at least one point.
  if (tasks > 0 && load === 0) return h("span.muted", "Not measured yet");
  return [
    gauge([number(Math.round(load)), h("span.muted", " points")], load / (highest || 1)),
    h("small.detail", `${cpu_cores.toFixed(2)} cores · ${bytes(Math.round(bytes_per_second))}/s`),
  ];
}

/**
 * @param {Worker} worker
 * @param {Worker[]} workers
 */
function drainButton({ name, state, units }, workers) {
  const url = path`workers/${name}/drain`;
  const undrain = async () => {
    await send("DELETE", url);
    announce(`${name} accepts tasks again.`);
  };
  const drain = async () => {
    const hasTarget = workers.some((other) => other.name !== name && other.state === "LIVE");
    const effect = hasTarget
      ? "Its tasks stop, commit their offsets and start on other workers."
      : "No other worker is live, so its tasks stay here until one joins.";
    const text = `${units > 0 ? `${effect} ` : ""}It gets no new tasks until you undrain or restart it.`;
    if (!(await ask(`Drain ${name}?`, text, "Drain worker"))) return;
    await send("PUT", url);
    announce(`Draining ${name}.`);
  };
  const label = state === "DRAINING" ? "Undrain" : "Drain";
  // One key for both labels keeps the focus on the button.
  const attributes = { "aria-label": `${label} ${name}`, "data-key": "drain" };
  return state !== "LOST" && button(label, action(state === "DRAINING" ? undrain : drain), attributes);
}

/**
 * @param {Worker[]} workers
 * @param {ViewContext["may"]} may
 */
function workerTable(workers, may) {
  const highest = Math.max(...workers.map(({ load }) => load));
  /** @type {({ title: string, style?: string, cell: (worker: Worker) => unknown } | false)[]} */
  const columns = [
    { title: "Worker", cell: nameCell },
    { title: "State", cell: stateCell },
    workers.some(({ zone }) => zone != null) && { title: "Zone", style: "extra fit", cell: ({ zone }) => zone ?? "–" },
    {
      title: "Assigned",
      style: "fit",
      cell: ({ tasks, units }) => [plural(tasks, "task"), h("small.detail", plural(units - tasks, "connector"))],
    },
    { title: "Load", style: "measure", cell: (worker) => loadCell(worker, highest) },
    { title: "Memory", style: "measure", cell: memoryCell },
    may("worker.drain") && { title: "Action", style: "number", cell: (worker) => drainButton(worker, workers) },
  ];
  return table("Workers", columns.filter(Boolean), workers, (/** @type {Worker} */ { name }) => name);
}

/**
 * @param {HTMLElement} root
 * @param {ViewContext} context
 */
export function workersView(root, { signal, may }) {
  if (!may("cluster.read")) throw new Error("Viewing workers needs the role viewer for the whole cluster.");
  const list = h("section.card.reflow", empty("Loading…"));
  root.append(heading("Workers"), list, rebalanceCard());
  poll(signal, async () => {
    /** @type {Worker[]} */
    const workers = await get("workers");
    render(
      list,
      workers.length ? workerTable(workers, may) : empty("No worker has joined. Start one with towpath-worker."),
    );
  });
}
