// The editor's table picker for the native CDC connectors. It writes the include list, or the exclude list if the
// configuration has one, because the two cannot be combined.

import { h, render } from "./dom.js";
import { action } from "./feedback.js";
import { fieldId } from "./fields.js";
import { formDialog } from "./form-dialog.js";
import { capturedTables, Checklist, EXCLUDE, INCLUDE } from "./table-list.js";
import { entriesOf, rewrite } from "./table-patterns.js";
import { button, plural } from "./widgets.js";

/** @import { Config } from "./table-list.js" */

/** A key that only the native CDC connectors define. */
const NATIVE_KEY = "debezium.version";
const MAX_PREVIEWED_ENTRIES = 12;
const NO_TABLES = "The worker lists no tables. Check the database, the schema filters and the user's privileges.";

/**
 * Returns the button for a key's field, if the key is a table filter of a native CDC connector.
 * @param {string} key
 * @param {{ config: Config, results: Map<string, unknown>, edit: (config: Config) => void }} editor
 */
export function tablePicker(key, editor) {
  if ((key !== INCLUDE && key !== EXCLUDE) || !editor.results.has(NATIVE_KEY)) return null;
  /** @type {(changed: string, value: string) => void} */
  const apply = (changed, value) => {
    editor.edit({ ...editor.config, [changed]: value });
    // A redraw does not change a field that the user has typed in.
    const field = document.getElementById(fieldId(changed));
    if (field && "value" in field) field.value = value;
  };
  const open = async () => {
    const [{ config }, view] = [editor, location.hash];
    const unfiltered = capturedTables({ ...config, [INCLUDE]: "", [EXCLUDE]: "" });
    const [all, captured] = await Promise.all([unfiltered, hasFilter(config) ? capturedTables(config) : unfiltered]);
    if (!all.length) throw new Error(NO_TABLES);
    if (location.hash === view) choose(config, all, captured, apply);
  };
  return button("Choose tables…", action(open), { class: "choose" });
}

/** @param {Config} config */
const hasFilter = (config) => entriesOf(config[INCLUDE]).length + entriesOf(config[EXCLUDE]).length > 0;

/**
 * Works out the key's new entries for a selection.
 * @param {Config} config
 * @param {string[]} all
 * @param {Set<string>} captured
 * @param {Set<string>} selected
 */
function plan(config, all, captured, selected) {
  const key = entriesOf(config[EXCLUDE]).length ? EXCLUDE : INCLUDE;
  const entries = entriesOf(config[key]);
  const isUnchanged = all.every((name) => captured.has(name) === selected.has(name));
  if (isUnchanged || !selected.size) return { key, entries, replaced: [], isUnchanged };
  /** @param {Set<string>} names */
  const listed = (names) => new Set(all.filter((name) => names.has(name) === (key === INCLUDE)));
  const matched = entries.length ? listed(captured) : new Set();
  return { key, isUnchanged, ...rewrite(entries, { all, matched, wanted: listed(selected) }) };
}

/** @param {ReturnType<typeof plan>} planned */
function describe({ key, entries, isUnchanged }) {
  if (!entries.length) return h("p.muted", "Without a filter, every table is captured, including future ones.");
  const others = entries.length - MAX_PREVIEWED_ENTRIES;
  return [
    h("p.muted", h("code", key), isUnchanged ? " stays:" : " becomes:"),
    h(
      "pre",
      entries.slice(0, MAX_PREVIEWED_ENTRIES).join(","),
      others > 0 && h("span.muted", ` and ${others.toLocaleString("en")} more`),
    ),
  ];
}

/**
 * Fails unless the configuration captures exactly the selected tables.
 * @param {Config} config
 * @param {string[]} all
 * @param {Set<string>} selected
 */
async function verify(config, all, selected) {
  const captured = new Set(await capturedTables(config));
  const wrong = all.filter((name) => captured.has(name) !== selected.has(name));
  if (!wrong.length) return;
  throw new Error(
    `The result would differ from your selection in ${plural(wrong.length, "table")}, such as ${wrong[0]}. The key ` +
      "has a reference or an expression that the picker cannot change; edit it by hand.",
  );
}

/**
 * @param {Config} config
 * @param {string[]} all
 * @param {string[]} capturedNames
 * @param {(key: string, value: string) => void} apply
 */
function choose(config, all, capturedNames, apply) {
  const known = new Set(all);
  const captured = new Set(capturedNames.filter((name) => known.has(name)));
  const [outcome, consent] = [h("div.outcome"), h("input", { type: "checkbox", "aria-label": "Replace with names" })];
  const patterns = h("span");
  const warning = h("label.consent.warn", consent, patterns);
  const update = () => {
    const planned = plan(config, all, captured, list.selected);
    const { replaced } = planned;
    render(outcome, list.selected.size ? describe(planned) : h("p.muted", "Select at least one table."));
    const before = patterns.textContent;
    const names = replaced.map((entry, index) => [index > 0 && ", ", h("code", entry)]);
    render(patterns, "Replace ", names, " with table names, which do not match future tables.");
    if (patterns.textContent !== before) consent.checked = false;
    warning.hidden = !replaced.length;
  };
  const list = new Checklist(all, captured, update);
  update();
  formDialog("Choose tables", [list.root, outcome, warning], "Use these tables", async () => {
    const selected = new Set(list.selected);
    if (!selected.size) throw new Error("Select at least one table. An empty list would capture all of them.");
    const { key, entries, replaced, isUnchanged } = plan(config, all, captured, selected);
    if (isUnchanged) return;
    if (replaced.length && !consent.checked)
      throw new Error("A pattern does not fit your selection. Confirm that names replace it, or change the selection.");
    const value = entries.join(",");
    await verify({ ...config, [key]: value }, all, selected);
    // The user may have canceled during the check.
    if (list.root.isConnected) apply(key, value);
  });
}
