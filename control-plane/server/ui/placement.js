// Where a connector's instance and tasks run, their pins and memory, and a sink's autoscaling range.

import { get, path, send } from "./api.js";
import { h } from "./dom.js";
import { action, announce } from "./feedback.js";
import { formDialog, statusOf } from "./form-dialog.js";
import { facts } from "./limits.js";
import { button, card, table } from "./widgets.js";

/** @import { ConnectorLoad, May } from "./limits.js" */

/**
 * @typedef {object} Placement The response of `GET /connectors/{name}/placement`.
 * @property {{ task?: number | null, worker: string }[]} pins
 * @property {string[] | null} destinations
 * @property {{ min_tasks: number, max_tasks: number, max_lag: number } | null} autoscaling
 */

/**
 * @typedef {object} Unit The connector instance or a task.
 * @property {string} title
 * @property {string} url The route that pins and unpins it.
 * @property {string} worker
 * @property {string} [pin] The worker that it is pinned to.
 * @property {number} [bufferedBytes]
 */

/**
 * Resolves to `null` if the connector was just deleted.
 * @param {string} name
 * @returns {Promise<Placement | null>}
 */
export const getPlacement = (name) =>
  get(path`connectors/${name}/placement`).catch((error) => {
    if (statusOf(error) !== 404) throw error;
    return null;
  });

/**
 * @param {ConnectorLoad} load
 * @param {Placement | null} placement
 */
export function autoscalingCard(load, placement) {
  if (load.type !== "sink" || !placement) return null;
  const range = placement.autoscaling;
  if (!range) {
    const key = h("code", "autoscale.min.tasks");
    return card("Autoscaling", h("p.muted", "Off. Set ", key, " to make the number of tasks follow the lag."));
  }
  return card(
    "Autoscaling",
    facts([
      ["Tasks now", load.tasks.length],
      ["Range", `${range.min_tasks} to ${range.max_tasks}`],
      ["Lag limit", `${range.max_lag.toLocaleString("en")} records`],
    ]),
    h("p.muted", "Tasks are added while the lag stays above the limit. The Events tab explains each change."),
  );
}

/**
 * @param {Unit} unit
 * @param {string[] | null} destinations
 */
function move({ title, url, worker }, destinations) {
  const what = title.toLowerCase();
  const suggested = destinations?.find((other) => other !== worker);
  /** @param {string} value */
  const option = (value) =>
    h("option", { value, selected: value === suggested }, value === worker ? `${value} (current)` : value);
  const choice = destinations?.length
    ? h("select", destinations.map(option))
    : h("input", { required: true, autocapitalize: "off", spellcheck: "false", placeholder: worker });
  const content = [
    h("label", "Worker", choice),
    destinations?.length === 0 && h("p.warn", "No connected worker can run this connector now."),
    h("p.muted", "It restarts on that worker, and stays pinned there until you unpin it."),
  ];
  formDialog(`Move ${what}`, content, "Move and pin", async () => {
    const destination = choice.value.trim();
    await send("PUT", url, { worker: destination });
    announce(`Pinned ${what} to ${destination}.`);
  });
}

/**
 * @param {Unit} unit
 * @param {Placement} placement
 * @param {May} may
 */
function unitButtons(unit, { destinations }, may) {
  const what = unit.title.toLowerCase();
  const unpin = action(async () => {
    const row = document.activeElement?.closest("tr");
    await send("DELETE", unit.url);
    announce(`Unpinned ${what}.`);
    // The Unpin button is about to disappear, and would take the keyboard focus with it.
    /** @type {HTMLElement | null | undefined} */ (row?.querySelector("[data-key=Move]"))?.focus();
  });
  return h(
    "div.bar.row-buttons",
    unit.pin && may("connector.unpin") && button("Unpin", unpin, { "aria-label": `Unpin ${what}` }),
    button("Move", () => move(unit, destinations), { "aria-label": `Move ${what}` }),
  );
}

/** @param {Unit} unit */
const workerCell = ({ worker, pin }) => [
  worker || "–",
  " ",
  pin && (pin === worker ? h("span.badge.muted", "Pinned") : h("p.warn", `Pinned to ${pin}`)),
];

/**
 * @param {ConnectorLoad} load
 * @param {Placement | null} placement
 * @param {May} may
 * @param {(bytes: number | undefined) => string} formatBytes
 */
export function placementCard({ name, worker, tasks }, placement, may, formatBytes) {
  if (!placement) return null;
  const pins = new Map(placement.pins.map((pin) => [pin.task ?? null, pin.worker]));
  /** @type {Unit[]} */
  const units = [
    { title: "Connector", url: path`connectors/${name}/worker`, worker, pin: pins.get(null) },
    ...tasks.map(({ task, worker, load }) => ({
      title: `Task ${task}`,
      url: path`connectors/${name}/tasks/${task}/worker`,
      worker,
      pin: pins.get(task),
      bufferedBytes: load?.buffered_bytes,
    })),
  ];
  /** @type {{ title: string, style?: string, cell: (unit: Unit) => unknown }[]} */
  const columns = [
    { title: "Unit", style: "unbroken", cell: ({ title }) => title },
    { title: "Worker", cell: workerCell },
    { title: "Buffered", style: "number", cell: ({ bufferedBytes }) => formatBytes(bufferedBytes) },
  ];
  if (may("connector.move"))
    columns.push({ title: "Action", style: "number", cell: (unit) => unitButtons(unit, placement, may) });
  const section = card(
    "Placement",
    table("Placement", columns, units, (/** @type {Unit} */ { title }) => title),
    h("small.muted", "Buffered is the estimated memory of a task's records, on workers with a memory budget."),
  );
  // Without a key, a card that appears above this one would take over its element, and a button would lose the focus.
  section.dataset.key = "placement";
  return section;
}
