// Lists the tables of a native CDC connector's database, and shows them as a searchable checklist.

import { path, send } from "./api.js";
import { h } from "./dom.js";
import { button, empty, plural } from "./widgets.js";

/** @typedef {Record<string, string | null>} Config */

export const INCLUDE = "table.include.list";
export const EXCLUDE = "table.exclude.list";
/** A validation recommends at most this many tables. */
const MAX_TABLES = 20_000;
/** The rows that the schemas share at first, and that *Show more* adds. */
const PAGE_ROWS = 300;
const MIN_SCHEMA_ROWS = 3;
const MAX_SCHEMAS = 200;
const MEMORY_HISTORY = "io.debezium.relational.history.MemorySchemaHistory";

/**
 * Returns the tables that the configuration captures. A worker's validation lists them, so the user's role, the
 * tenant's allowlists and config providers apply as usual.
 * @param {Config} config
 * @returns {Promise<string[]>}
 */
export async function capturedTables(config) {
  const plugin = config["connector.class"] ?? "";
  // The user may not have reached these keys yet. `auto.backfill` would inspect every table.
  /** @type {Config} */
  const probe = { ...config, "topic.prefix": config["topic.prefix"] || "tables", "auto.backfill": "false" };
  if (!/Postgres/.test(plugin)) probe["schema.history.internal"] = MEMORY_HISTORY;
  /** @type {{ configs: { value?: { name: string, errors: string[], recommended_values: string[] } }[] }} */
  const { configs } = JSON.parse(await send("PUT", path`connector-plugins/${plugin}/config/validate`, probe));
  const results = configs.flatMap(({ value }) => value ?? []);
  const tables = results.find(({ name }) => name === INCLUDE)?.recommended_values ?? [];
  const errors = results.flatMap(({ name, errors }) => errors.map((error) => `${name}: ${error}`));
  if (!tables.length && errors.length) throw new Error(`The tables cannot be listed.\n${errors.join("\n")}`);
  return tables;
}

/** @param {string} table */
export const schemaOf = (table) => table.split(".", 1)[0];

export class Checklist {
  search = h("input.grow", { type: "search", "aria-label": "Find a table", placeholder: "Find a table" });
  rows = h("div.checklist", { role: "group", "aria-label": "Tables" });
  count = h("small.muted", { role: "status" });
  /**
   * The tables behind each checkbox that is shown.
   * @type {Map<HTMLInputElement, string[]>}
   */
  boxes = new Map();
  /**
   * The row limits that *Show more* has raised, by schema.
   * @type {Map<string, number>}
   */
  limits = new Map();

  /**
   * @param {string[]} tables
   * @param {Iterable<string>} selected
   * @param {() => void} onChange
   */
  constructor(tables, selected, onChange) {
    this.selected = new Set(selected);
    // The schemas with selected tables come first, so that a large schema does not hide them.
    const used = new Set([...this.selected].map(schemaOf));
    this.tables = tables.toSorted((one, other) => Number(used.has(schemaOf(other))) - Number(used.has(schemaOf(one))));
    this.onChange = onChange;
    this.search.oninput = () => this.draw();
    this.search.onkeydown = (/** @type {KeyboardEvent} */ event) => {
      if (event.key !== "Enter" && event.key !== "ArrowDown") return;
      event.preventDefault();
      this.focus(0);
    };
    this.rows.onkeydown = (/** @type {KeyboardEvent} */ event) => this.navigate(event);
    this.root = h(
      "div.tables",
      h(
        "div.bar",
        this.search,
        button("Select all", () => this.set(this.matches(), true), { title: "Select every match of the search" }),
        button("Clear", () => this.set(this.matches(), false), { title: "Clear every match of the search" }),
      ),
      this.rows,
      this.count,
      tables.length >= MAX_TABLES && h("small.warn", `Only the first ${plural(MAX_TABLES, "table")} are listed.`),
    );
    this.draw();
  }

  matches() {
    /** @type {string[]} */
    const words = this.search.value.toLowerCase().split(/\s+/);
    return this.tables.filter((name) => words.every((word) => name.toLowerCase().includes(word)));
  }

  /**
   * @param {string[]} names
   * @param {boolean} isSelected
   */
  set(names, isSelected) {
    for (const name of names) this.selected[isSelected ? "add" : "delete"](name);
    this.showSelection();
    this.onChange();
  }

  /** @returns {HTMLElement[]} */
  controls() {
    return [...this.rows.querySelectorAll("input, button")];
  }

  /**
   * Makes one control the list's only tab stop, so that Tab leaves a long list at once.
   * @param {number} index
   */
  focus(index) {
    const controls = this.controls();
    const target = controls[Math.max(0, Math.min(index, controls.length - 1))];
    for (const control of controls) control.tabIndex = control === target ? 0 : -1;
    target?.focus();
  }

  /** @param {KeyboardEvent} event */
  navigate(event) {
    /** @type {Record<string, number | undefined>} */
    const steps = { ArrowDown: 1, ArrowUp: -1, PageDown: 10, PageUp: -10, End: Infinity, Home: -Infinity };
    const step = steps[event.key];
    if (!step) return;
    event.preventDefault();
    this.focus(this.controls().findIndex((control) => control === event.target) + step);
  }

  /**
   * @param {string} label
   * @param {string[]} names
   */
  checkbox(label, names) {
    const box = h("input", { type: "checkbox", "aria-label": label, tabindex: this.boxes.size ? -1 : 0 });
    box.onchange = () => this.set(names, box.checked);
    this.boxes.set(box, names);
    return box;
  }

  /**
   * @param {string} schema
   * @param {string[]} names
   * @param {number} share The number of rows to show at first.
   */
  group(schema, names, share) {
    const limit = this.limits.get(schema) ?? share;
    const showMore = () => {
      const index = this.controls().indexOf(more);
      this.limits.set(schema, limit + PAGE_ROWS);
      this.draw();
      this.focus(index);
    };
    const label = `Show more (${(names.length - limit).toLocaleString("en")} hidden)`;
    const more = button(label, showMore, { class: "quiet", tabindex: -1 });
    const all = this.checkbox(`All in ${schema}`, names);
    return h(
      "div",
      h("label.schema", all, h("strong.grow", schema), h("small.muted", plural(names.length, "table"))),
      names.slice(0, limit).map((name) => h("label", this.checkbox(name, [name]), name.slice(schema.length + 1))),
      names.length > limit && more,
    );
  }

  draw() {
    const schemas = [...Map.groupBy(this.matches(), schemaOf)];
    const share = Math.max(MIN_SCHEMA_ROWS, Math.floor(PAGE_ROWS / schemas.length));
    this.boxes.clear();
    this.rows.replaceChildren(...schemas.slice(0, MAX_SCHEMAS).map(([schema, names]) => this.group(schema, names, share)));
    const hidden = schemas.length - MAX_SCHEMAS;
    if (hidden > 0) this.rows.append(empty(`Search to see the other ${plural(hidden, "schema")}.`));
    if (!schemas.length) this.rows.append(empty("No table matches the search."));
    this.showSelection();
  }

  showSelection() {
    for (const [box, names] of this.boxes) {
      box.checked = names.every((name) => this.selected.has(name));
      box.indeterminate = !box.checked && names.some((name) => this.selected.has(name));
    }
    const matches = this.matches().length;
    const found = matches < this.tables.length ? `; the search matches ${matches.toLocaleString("en")}` : "";
    this.count.textContent = `${this.selected.size.toLocaleString("en")} of ${plural(this.tables.length, "table")} selected${found}.`;
  }
}
