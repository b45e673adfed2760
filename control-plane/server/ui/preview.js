// Runs sample records through the transforms of the configuration that is being edited.

import { parseExactly, send } from "./api.js";
import { findEntry } from "./catalog.js";
import { h } from "./dom.js";
import { sampleFor, tapSamples, usesDebezium } from "./samples.js";
import { button } from "./widgets.js";

/** @typedef {{ transform: string, record: Record<string, unknown> }} Step */
/** @typedef {{ steps: Step[], dropped_by: string | null, error: string | null }} RecordResult */
/** @typedef {Record<string, string>} Config */

/** The keys that a preview needs. The others, which include the passwords, are not sent. */
const SENT_KEYS =
  /^(name|connector\.class|worker\.selector|java\.host|debezium\.version|(transforms|predicates)(\..*)?)$/;

/** @param {Config} config */
const sentPart = (config) => Object.fromEntries(Object.entries(config).filter(([key]) => SENT_KEYS.test(key)));

/**
 * Formats records as a JSON array, with one line for each part of a record.
 * @param {object[]} records
 */
function format(records) {
  /** @param {object} record */
  const lines = (record) =>
    Object.entries(record)
      .filter(([, value]) => value !== undefined)
      .map(([name, value]) => `  "${name}": ${JSON.stringify(value)}`);
  return `[${records.map((record) => `{\n${lines(record).join(",\n")}\n}`).join(", ")}]`;
}

/**
 * Shows a record's value, and those of its other parts that are set.
 * @param {Step} step
 */
function recordView({ record }) {
  /** @param {string} name */
  const part = (name) =>
    (name === "value" || !["null", "{}"].includes(JSON.stringify(record[name]))) &&
    h("pre", h("span.muted", `${name} `), JSON.stringify(record[name]));
  const schemas = ["key_schema", "value_schema"].map(part);
  return [
    ["topic", "partition", "timestamp", "key", "value", "headers"].map(part),
    schemas.some(Boolean) && h("details", h("summary", "Schemas"), schemas),
  ];
}

/**
 * @param {RecordResult} result
 * @param {number} index
 */
function resultView({ steps, dropped_by, error }, index) {
  const output = dropped_by || error ? undefined : steps.at(-1);
  const earlier = steps.filter((step) => step !== output);
  return h(
    "li",
    h("strong", `Record ${index + 1}`),
    error && h("p.bad", error),
    dropped_by && h("p.warn", `Dropped by the transform ${dropped_by}.`),
    output && recordView(output),
    !error && !dropped_by && !output && h("p.muted", "Unchanged, because there are no transforms."),
    earlier.map((step) => h("details", h("summary", `After ${step.transform}`), recordView(step))),
  );
}

export class Preview {
  /**
   * The samples as JSON. `null` until the user edits them, so that the built-in sample follows the configuration.
   * @type {string | null}
   */
  text = null;
  /** Counts the times that `text` was replaced. A text area that the user has edited ignores new content. */
  version = 0;
  /**
   * The last result, and the request that produced it.
   * @type {{ warnings: string[], results: RecordResult[], config: string, text: string | null } | null}
   */
  answer = null;
  /** @type {string | null} */
  error = null;
  isBusy = false;
  /** @type {string | null} */
  tapped = null;

  /**
   * @param {import("./guide.js").Guide} guide
   * @param {() => void} redraw
   */
  constructor(guide, redraw) {
    this.guide = guide;
    this.redraw = redraw;
  }

  /**
   * Runs one request at a time, and shows its error in place.
   * @param {() => Promise<void>} request
   */
  async attempt(request) {
    if (this.isBusy) return;
    [this.isBusy, this.error, this.answer] = [true, null, null];
    this.redraw();
    try {
      await request();
    } catch (error) {
      const { message } = /** @type {Error} */ (error);
      this.error = error instanceof SyntaxError ? `The sample records are not valid JSON: ${message}` : message;
    }
    this.isBusy = false;
    this.redraw();
  }

  /** @param {Config} config */
  async run(config) {
    const { text } = this;
    /** @type {Record<string, unknown>[]} */
    const records = [text === null ? sampleFor(config) : parseExactly(text)].flat();
    const answer = parseExactly(await send("POST", "transforms/preview", { config: sentPart(config), records }));
    if (usesDebezium(config) && records.some((record) => record.value && !record.value_schema))
      answer.warnings.unshift(
        "The connector's result may differ: Debezium's transforms need a value_schema, which some of these records " +
          "lack. Tapped records never have one.",
      );
    this.answer = { ...answer, text, config: JSON.stringify(sentPart(config)) };
  }

  /**
   * @param {string} connector
   * @param {Config} config
   */
  async tap(connector, config) {
    const isSink = findEntry(this.guide.catalog, config["connector.class"])?.type === "sink";
    this.text = format(await tapSamples(connector, isSink));
    this.version += 1;
  }

  /** @param {Config} config */
  tapControls(config) {
    const { connectors } = this.guide;
    if (!connectors.length) return null;
    const chosen = this.tapped ?? (connectors.includes(config.name) ? config.name : connectors[0]);
    /** @param {{ target: HTMLSelectElement }} event */
    const onchange = ({ target }) => {
      this.tapped = target.value;
      this.redraw();
    };
    const options = connectors.map((name) => h("option", { value: name, selected: name === chosen }, name));
    return h(
      "div.bar",
      button("Take records from", () => this.attempt(() => this.tap(chosen, config)), {}),
      h("select", { "aria-label": "Connector to take records from", onchange }, options),
    );
  }

  /** @param {Config} config */
  output(config) {
    if (this.isBusy) return h("p.muted", "Waiting for a worker…");
    if (this.error) return h("p.bad", this.error);
    if (!this.answer) return null;
    const { warnings, results, text } = this.answer;
    const isStale = text !== this.text || this.answer.config !== JSON.stringify(sentPart(config));
    return [
      isStale && h("p.warn", "The transforms or the samples have changed. Run the preview again."),
      warnings.map((warning) => h("p.warn", warning)),
      h("ol", results.map(resultView)),
    ];
  }

  /** @param {Config} config */
  view(config) {
    /** @param {{ target: HTMLTextAreaElement }} event */
    const oninput = ({ target }) => {
      this.text = target.value;
      this.redraw();
    };
    const samples = h(
      "textarea",
      { "aria-label": "Sample records as JSON", "data-key": this.version, rows: 9, spellcheck: "false", oninput },
      this.text ?? format([sampleFor(config)]),
    );
    const run = button("Run preview", () => this.attempt(() => this.run(config)), {});
    return h(
      "details.card.preview",
      h("summary", "Preview transforms"),
      h("p.muted", "Runs sample records through the transforms, without converters. Nothing is saved or produced."),
      h(
        "div.halves",
        h("div.stack", samples, h("div.bar", h("span.grow", run), this.tapControls(config))),
        h("div", { role: "status", "aria-label": "Preview output" }, this.output(config)),
      ),
    );
  }
}
