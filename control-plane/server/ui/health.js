// Shows the server's health verdict of a connector. The UI does not judge health itself.

import { get, path } from "./api.js";
import { h } from "./dom.js";
import { withCode } from "./messages.js";
import { time, words } from "./widgets.js";

/**
 * @typedef {object} Reason
 * @property {string} severity `notice`, `degraded` or `failing`. A pipeline's checks have `warning` and `error`.
 * @property {string} code
 * @property {string} message
 * @property {string} fix
 * @property {string | null} key
 * @property {number[]} tasks
 * @property {number | null} since_ms
 */

/** @typedef {{ verdict: string, reasons: Reason[], is_partial: boolean }} Health */

/** Worst first. */
export const VERDICTS = ["failing", "degraded", "healthy"];

/** @param {Health} [health] */
export const verdictRank = (health) => VERDICTS.indexOf(health?.verdict ?? "healthy");

/**
 * Resolves to nothing if the connector is gone.
 * @param {string} name
 * @returns {Promise<Health | undefined>}
 */
export const getHealth = (name) =>
  get(path`connectors/${name}/health`).catch((error) => {
    if (error.status !== 404) throw error;
  });

/** @param {string} level A verdict or a severity. */
const levelLabel = (level) => h("span.verdict", { class: level }, words(level));

/** @param {Health} health */
export const verdictLabel = ({ verdict, is_partial }) => [
  levelLabel(verdict),
  is_partial && h("small.muted", { title: "A worker has not reported yet, so reasons may be missing." }, " (partial)"),
];

/** @param {Reason} reason */
const messageOf = ({ key, message }) => (key && !message.includes(`\`${key}`) ? `\`${key}\`: ${message}` : message);

/**
 * Shows the verdict and the start of its first reason, for the list.
 * @param {Health} [health]
 */
export function healthCell(health) {
  if (!health) return h("span.muted", "–");
  const first = health.reasons.find(({ severity }) => severity !== "notice");
  const text = first && messageOf(first);
  return [verdictLabel(health), text && h("small.first-reason", { title: text }, withCode(text))];
}

/**
 * @param {Reason} reason
 * @param {unknown} button
 */
export function reasonItem(reason, button) {
  const { severity, fix, tasks, since_ms } = reason;
  const scope = tasks.length > 0 && `${tasks.length > 1 ? "Tasks" : "Task"} ${tasks.join(", ")}`;
  const since = since_ms != null && [scope ? ", since " : "Since ", time(new Date(since_ms).toISOString())];
  return h(
    "li",
    levelLabel(severity),
    h(
      "div",
      h("p", withCode(messageOf(reason))),
      fix && h("p", h("strong", "Fix: "), withCode(fix)),
      (scope || since) && h("small.detail", scope, since),
      button,
    ),
  );
}

/**
 * Lists the reasons with their fixes, if there are any.
 * @param {Health | undefined} health
 * @param {(reason: Reason) => unknown} buttonFor Returns a button that applies the reason's fix, if there is one.
 */
export function healthCard(health, buttonFor) {
  if (!health?.reasons.length) return null;
  const items = health.reasons.map((reason) => reasonItem(reason, buttonFor(reason)));
  return h("section.card.reasons", { "aria-label": "Health" }, h("ul", items));
}
