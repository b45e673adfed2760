// Reads the overview, and derives from it what the connector list and the topology share: states and search.

import { get } from "./api.js";
import { toSeconds } from "./load-history.js";

/** @import { Health } from "./health.js" */
/** @import { Pipeline } from "./pipelines.js" */

/**
 * @typedef {object} Connector
 * @property {string} name
 * @property {"source" | "sink" | null} type
 * @property {string} state The state of the connector instance.
 * @property {Record<string, number>} tasks Task counts by state.
 * @property {number | null} rate
 * @property {number} [row_rate] The rows per second of an ordered copy's sink.
 * @property {number | null} lag
 * @property {number} [lag_bytes] The lag of a CDC source.
 * @property {number | null} errors
 * @property {boolean} [is_throttled]
 * @property {Health} [health]
 * @property {string} class
 * @property {string[]} topics
 * @property {string} [topics_regex]
 * @property {string} [dead_letter_topic]
 * @property {{ next_run: string | null, last_run: string | null }} [schedule]
 */

/** @typedef {{ signal: AbortSignal, may: (action: string) => boolean, lacksKafka?: boolean }} ViewContext */

export const WORST_FIRST = [
  "FAILED",
  "RUN_FAILED",
  "SKIPPING",
  "UNASSIGNED",
  "RESTARTING",
  "STARTING",
  "WAITING",
  "THROTTLED",
  "RUNNING",
  "PAUSED",
  "SCHEDULED",
  "STOPPED",
];

/** @returns {Promise<{ connectors: Connector[], workers: object[] }>} */
export async function readOverview() {
  /** @type {{ connectors: (Connector & { details?: Partial<Connector> })[], workers: object[] }} */
  const { connectors, workers } = await get("overview?details=true&brief=true");
  // A connector that was just deleted has no details. A brief overview omits the healthy verdicts.
  const absent = { class: "", topics: [], health: { verdict: "healthy", reasons: [], is_partial: false } };
  return { connectors: connectors.map(({ details, ...totals }) => ({ ...absent, ...totals, ...details })), workers };
}

/**
 * Never fails, because the view's other requests report an outage.
 * @returns {Promise<Pipeline[]>}
 */
export const readPipelines = async () => (await get("pipelines").catch(() => null))?.pipelines ?? [];

/** @param {Pipeline} pipeline */
export const connectorsOf = ({ source, targets }) => [source, ...targets.map(({ sink }) => sink)];

/**
 * Adds the figures that replace an ordered copy's record counts, which are batches and heartbeats.
 * @param {Connector[]} connectors
 * @param {Pipeline[]} pipelines
 */
export function withCopyFigures(connectors, pipelines) {
  const copies = new Set(pipelines.filter(({ ordered }) => ordered).flatMap(connectorsOf));
  const lags = new Map(pipelines.flatMap(({ targets }) => targets).map(({ sink, lag_ms }) => [sink, lag_ms]));
  return connectors.map((connector) => ({
    ...connector,
    isOrdered: copies.has(connector.name) || connector.row_rate != null,
    rowRate: connector.row_rate,
    lagSeconds: toSeconds(lags.get(connector.name)),
  }));
}

/**
 * Returns the worst state among the connector instance and its tasks, because a connector whose task has failed is
 * itself still RUNNING.
 * @param {Pick<Connector, "state" | "tasks" | "is_throttled" | "schedule">} connector
 */
export function stateOf({ state, tasks, is_throttled, schedule }) {
  const worst = WORST_FIRST.find((candidate) => candidate === state || tasks[candidate]) ?? state;
  if (worst === "RUNNING" && is_throttled) return "THROTTLED";
  if (worst !== "STOPPED" || !schedule) return worst;
  if (schedule.last_run === "FAILED" || schedule.last_run === "TIMED_OUT") return "RUN_FAILED";
  return schedule.next_run ? "SCHEDULED" : worst;
}

/** @typedef {{ state: string, is_starting?: boolean, is_waiting?: boolean, is_skipping?: boolean }} UnitLoad */

/** @param {UnitLoad} unit */
function shownState({ state, is_starting, is_waiting, is_skipping }) {
  if (is_starting) return "STARTING";
  if (is_waiting) return "WAITING";
  return is_skipping ? "SKIPPING" : state;
}

/**
 * Returns the state that the list shows for a connector with this load, apart from the states of a schedule.
 * @param {UnitLoad & { tasks: UnitLoad[] }} load
 * @param {boolean} is_throttled
 */
export function stateOfLoad(load, is_throttled) {
  const tasks = Object.fromEntries(load.tasks.map((task) => [shownState(task), 1]));
  return stateOf({ state: shownState(load), tasks, is_throttled });
}

/** @param {Connector} connector */
export const shortClass = (connector) => connector.class.replace(/^.*\./s, "").replace(/(?<=.)Connector$/, "");

/** @param {Connector} connector */
const allTopics = ({ topics, topics_regex, dead_letter_topic }) => [
  ...topics,
  topics_regex ?? "",
  dead_letter_topic ?? "",
];

/**
 * Parses a search. Every word must occur in a connector's name, class or topics, in any letter case. A prefix such as
 * `topic:` restricts a word to one of these fields.
 * @param {string} text
 */
export function parseSearch(text) {
  const words = text.toLowerCase().split(/\s+/);
  const terms = words
    .map((word) => {
      const [prefix = "", field] = word.match(/^(name|class|topic):/) ?? [];
      return { fields: field ? [field] : ["name", "class", "topic"], word: word.slice(prefix.length) };
    })
    .filter(({ word }) => word);
  /** @type {(term: (typeof terms)[number], field: string, value: string) => boolean} */
  const isIn = ({ fields, word }, field, value) => fields.includes(field) && value.toLowerCase().includes(word);
  return {
    /** @type {(connector: Connector, topics?: string[]) => boolean} */
    matches: (connector, topics = allTopics(connector)) =>
      terms.every(
        (term) =>
          isIn(term, "name", connector.name) ||
          isIn(term, "class", connector.class) ||
          topics.some((topic) => isIn(term, "topic", topic)),
      ),
    /** @param {string} topic */
    mentionsTopic: (topic) => terms.some((term) => isIn(term, "topic", topic)),
  };
}

/** @typedef {ReturnType<typeof parseSearch>} Search */
