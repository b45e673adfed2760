// Selects connectors in the list, and applies one action to all of them.

import { path, send } from "./api.js";
import { h } from "./dom.js";
import { action, announce, ask } from "./feedback.js";
import { button, plural, words } from "./widgets.js";

/** @import { Connector } from "./overview.js" */

/**
 * @typedef {object} BulkAction
 * @property {string} label
 * @property {string} verb Completes "Could not … 2 connectors".
 * @property {string} needs The permission.
 * @property {string} method
 * @property {string} route The path after the connector's own.
 */

/** @type {BulkAction[]} */
const ACTIONS = [
  { label: "Resume", verb: "resume", needs: "connector.resume", method: "PUT", route: "/resume?force=true" },
  { label: "Pause", verb: "pause", needs: "connector.pause", method: "PUT", route: "/pause" },
  { label: "Stop", verb: "stop", needs: "connector.stop", method: "PUT", route: "/stop?force=true" },
  {
    label: "Restart",
    verb: "restart",
    needs: "connector.restart",
    method: "POST",
    route: "/restart?includeTasks=true",
  },
  {
    label: "Restart failed tasks",
    verb: "restart the failed tasks of",
    needs: "connector.restart",
    method: "POST",
    route: "/restart?includeTasks=true&onlyFailed=true",
  },
  { label: "Delete", verb: "delete", needs: "connector.delete", method: "DELETE", route: "" },
];

// A browser opens six connections to a host, and the polls need the rest.
const CONCURRENT_REQUESTS = 4;
const NAMES_IN_QUESTION = 10;

/**
 * Asks before a deletion, and before any action on connectors that the user cannot see. Those are listed first.
 * @param {BulkAction} bulkAction
 * @param {string[]} names
 * @param {string[]} hidden The names that the filter hides.
 */
async function confirmAction({ method, verb }, names, hidden) {
  const isDeletion = method === "DELETE";
  if (!isDeletion && !hidden.length) return true;
  const more = names.length - NAMES_IN_QUESTION;
  const lines = [...new Set([...hidden, ...names])]
    .slice(0, NAMES_IN_QUESTION)
    .map((name, index) => (index < hidden.length ? `${name} (hidden by the filter)` : name));
  if (more > 0) lines.push(`and ${more} more`);
  if (isDeletion) lines.push("", "The configurations are lost. Offsets and topics stay.");
  const title = `${words(verb)} ${plural(names.length, "connector")}`;
  return ask(`${title}?`, lines.join("\n"), title);
}

/**
 * Sends the action's request for each connector. Resolves to the error message of each one that failed, by name.
 * @param {BulkAction} bulkAction
 * @param {string[]} names
 * @param {(done: number) => void} onProgress
 */
async function sendAll({ method, route }, names, onProgress) {
  /** @type {Map<string, string>} */
  const failures = new Map();
  const queue = names.values();
  let done = 0;
  const work = async () => {
    for (const name of queue) {
      await send(method, path`connectors/${name}` + route).catch((error) => failures.set(name, error.message));
      onProgress(++done);
    }
  };
  await Promise.all(Array.from({ length: CONCURRENT_REQUESTS }, work));
  return failures;
}

/**
 * The selected names outlive the view, so that they are still selected after a visit to a connector.
 * @type {Set<string>}
 */
let selectedNames = new Set();

export const clearSelection = () => selectedNames.clear();

/** The selected connectors. A selection survives changes of the filter, so that several searches can add to it. */
export class Selection {
  /** @type {string[]} The connectors that match the filter, including those on later pages. */
  #matching = [];
  /** @type {string | null} */
  #progress = null;
  #actions;
  #redraw;

  /**
   * @param {(action: string) => boolean} may
   * @param {() => void} redraw
   */
  constructor(may, redraw) {
    this.#actions = ACTIONS.filter(({ needs }) => may(needs));
    this.#redraw = redraw;
  }

  /**
   * Deselects connectors that no longer exist, and notes which ones match the filter.
   * @param {Connector[]} all
   * @param {Connector[]} matching
   */
  update(all, matching) {
    const selectable = this.#actions.length ? all.map(({ name }) => name) : [];
    selectedNames = new Set(selectable.filter((name) => selectedNames.has(name)));
    this.#matching = matching.map(({ name }) => name);
  }

  /**
   * The checkbox of one connector or, without a name, of all that match the filter.
   * @param {string} [name]
   */
  checkbox(name) {
    if (!this.#actions.length) return null;
    const names = name == null ? this.#matching : [name];
    const count = names.filter((one) => selectedNames.has(one)).length;
    const isFull = count > 0 && count === names.length;
    const onchange = () => {
      for (const one of names) selectedNames[isFull ? "delete" : "add"](one);
      this.#redraw();
    };
    const label = name == null ? "Select all matching connectors" : `Select ${name}`;
    const selected = isFull ? "all" : count > 0 && "some";
    return h(
      "label.select",
      h("input", { type: "checkbox", "aria-label": label, "data-selected": selected, onchange }),
    );
  }

  /**
   * Sets the state of the rendered checkboxes. `render` copies only attributes, which a clicked checkbox ignores.
   * @param {HTMLElement} root
   */
  syncCheckboxes(root) {
    for (const box of root.querySelectorAll(".select input")) {
      const selected = box.getAttribute("data-selected");
      Object.assign(box, { checked: selected === "all", indeterminate: selected === "some" });
    }
  }

  /** The selected connectors that do not match the filter. */
  #hidden() {
    const matching = new Set(this.#matching);
    return [...selectedNames].filter((name) => !matching.has(name));
  }

  toolbar() {
    if (!selectedNames.size) return null;
    const hidden = this.#hidden().length;
    const summary = [h("strong", `${selectedNames.size} selected`), hidden > 0 && `, ${hidden} hidden by the filter`];
    const clear = () => {
      selectedNames.clear();
      this.#redraw();
    };
    /** @param {BulkAction} bulkAction */
    const actionButton = (bulkAction) =>
      button(
        bulkAction.label,
        action(() => this.#run(bulkAction)),
        { class: bulkAction.method === "DELETE" && "danger", "aria-disabled": String(this.#progress !== null) },
      );
    return h(
      "div.bar.bulk",
      { "data-key": "bulk", role: "group", "aria-label": "Actions for the selected connectors" },
      h("p.grow", h("span", { role: "status" }, this.#progress ?? summary), button("Clear", clear, { class: "quiet" })),
      this.#actions.map(actionButton),
    );
  }

  /** @param {BulkAction} bulkAction */
  async #run(bulkAction) {
    const names = [...selectedNames];
    if (this.#progress || !(await confirmAction(bulkAction, names, this.#hidden()))) return;
    /** @param {number | null} done */
    const showProgress = (done) => {
      this.#progress = done === null ? null : `${done} of ${names.length} done…`;
      // A redraw for every response would slow down an action on hundreds of connectors.
      if (!done || done % 10 === 0) this.#redraw();
    };
    showProgress(0);
    const failures = await sendAll(bulkAction, names, showProgress);
    if (failures.size) selectedNames = new Set(failures.keys());
    showProgress(null);
    const count = plural(names.length, "connector");
    if (!failures.size) return announce(`Asked the cluster to ${bulkAction.verb} ${count}.`);
    const lines = names.filter((name) => failures.has(name)).map((name) => `${name}: ${failures.get(name)}`);
    ask(
      `Could not ${bulkAction.verb} ${failures.size} of ${count}`,
      [...lines, "The connectors that failed stay selected."].join("\n\n"),
    );
  }
}
