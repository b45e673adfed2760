// Guides the user through a form: which keys come first, which values to suggest, and when to show an error.

import { get } from "./api.js";
import { findEntry } from "./catalog.js";

/** @typedef {import("./catalog.js").CatalogEntry} CatalogEntry */
/** @typedef {import("./groups.js").Results} Results */

const LOGIN_KEY = /^([a-z]+\.)?(ur[il]|host(name)?|user(name)?|password)$/;
const TOPIC_KEYS = ["topics", "topic", "kafka.topic"];
const MAX_SUGGESTIONS = 200;

export class Guide {
  /**
   * The keys that the user has edited.
   * @type {Set<string>}
   */
  touched = new Set();
  /** @type {string[]} */
  topics = [];
  /**
   * The names of the connectors that the user may view.
   * @type {string[]}
   */
  connectors = [];

  /**
   * @param {CatalogEntry[]} catalog
   * @param {boolean} isNew Whether the connector has yet to be created.
   */
  constructor(catalog, isNew) {
    this.catalog = catalog;
    this.isNew = isNew;
    /** Whether errors are shown for untouched keys too, as for a stored connector or after an attempt to create one. */
    this.showsAllErrors = !isNew;
  }

  /** Loads the names of connectors and of their topics. The form works without them, so errors are ignored. */
  async loadNames() {
    /** @type {{ connectors: { name: string, details?: { topics: string[] } }[] }} */
    const { connectors } = await get("overview?details=true").catch(() => ({ connectors: [] }));
    this.connectors = connectors.map(({ name }) => name);
    this.topics = [...new Set(connectors.flatMap(({ details }) => details?.topics ?? []))].sort();
  }

  /**
   * Resolves to the reason why a connector with this name cannot be created, if there is one.
   * @param {string | null | undefined} name
   */
  async checkName(name) {
    if (!this.isNew || !name) return null;
    if (name !== name.trim()) return "The name must not start or end with a space.";
    /** @type {string[]} */
    const names = await get("connectors");
    return names.includes(name) ? "A connector with this name exists. Choose another name." : null;
  }

  /** Whether the form still holds only its example. */
  get isPristine() {
    return !this.showsAllErrors && this.touched.size === 0;
  }

  /** @param {string} key */
  showsErrors(key) {
    return this.showsAllErrors || this.touched.has(key);
  }

  /**
   * Whether an error adds its key to the form. A sink without topics has the same error on `topics` and `topics.regex`.
   * @param {string} key
   */
  needsField(key) {
    return key !== "topics.regex" || this.showsErrors(key);
  }

  /**
   * The keys of the plugin's example or, without one, its required keys, its address and its login.
   * @param {string} className
   * @param {Results} results
   */
  essentials(className, results) {
    const entry = findEntry(this.catalog, className);
    const example = Object.keys({ ...entry?.placeholders, ...entry?.config });
    const required = [...results]
      .filter(([key, { definition }]) => key === "topics" || definition?.required || LOGIN_KEY.test(key))
      .map(([key]) => key)
      .filter((key) => !/^(transforms|predicates)\./.test(key));
    const keys = (example.length ? example : required).filter((key) => key !== "connector.class");
    return [...new Set(["name", ...keys, "connector.class"])];
  }

  /**
   * @param {string} className
   * @param {string} key
   */
  placeholder(className, key) {
    const placeholders = findEntry(this.catalog, className)?.placeholders ?? {};
    return Object.hasOwn(placeholders, key) ? `e.g. ${placeholders[key]}` : null;
  }

  /**
   * The keys of a new connector's example that the user has not filled in.
   * @param {Record<string, string>} config
   */
  unfilled(config) {
    const entry = this.isNew ? findEntry(this.catalog, config["connector.class"]) : undefined;
    return Object.keys(entry?.placeholders ?? {}).filter((key) => !Object.hasOwn(config, key));
  }

  /**
   * Values to offer for a key, or `null` for those that the plugin recommends.
   * @param {string} key
   * @param {string} text The current value.
   */
  suggestions(key, text) {
    if (key === "connector.class") return this.catalog.map((entry) => entry.class);
    if (!TOPIC_KEYS.includes(key)) return null;
    // A suggestion replaces the whole value, so it repeats the items before the last comma.
    const [, start = "", typed = ""] = /^(.*,\s*)?(.*)$/s.exec(text) ?? [];
    const listed = start.split(",").map((topic) => topic.trim());
    return this.topics
      .filter((topic) => topic.includes(typed) && !listed.includes(topic))
      .slice(0, MAX_SUGGESTIONS)
      .map((topic) => start + topic);
  }
}
