// The form for a new pipeline. The URLs can contain passwords, so they leave their fields only in request bodies.

import { get, path, send } from "./api.js";
import { h, render } from "./dom.js";
import { announce } from "./feedback.js";
import { formDialog } from "./form-dialog.js";
import { nameControls, withCode } from "./messages.js";
import { report } from "./pipeline-actions.js";
import { isError, planDetails } from "./pipeline-findings.js";
import { pipelineLink } from "./pipelines.js";
import { bySchema, escapeGlob, globsIn, widestPlan } from "./table-globs.js";
import { Checklist } from "./table-list.js";
import { button, card, heading, plural } from "./widgets.js";

/** @import { ViewContext } from "./overview.js" */
/** @import { Plan } from "./pipeline-findings.js" */

const NOT_CHECKED = "A check tests both ends and changes nothing. Starting runs it too.";
const FUTURE_LABEL = "Also copy future tables of the same schemas";
const ADOPT_LABEL = "Adopt and overwrite the earlier copy";
/** The fields by the options of `kcctl replicate`, which the server's findings name. */
const FIELD_LABELS = {
  "--from": "Source URL",
  "--to": "Target URL",
  "--ordered": "Format: Ordered",
  "--topic-per-table": "Format: Topic per table",
  "--tables": "Tables to copy",
  "--exclude-tables": "Tables to exclude",
  "--where": "Row conditions",
  "--target-schema": "Target schemas",
  "--embed": "Embedded rows",
  "--adopt": ADOPT_LABEL,
};
const REFERENCE = /\$\{[^}]*\}/g;
const SECRET_IN_URL = /\/\/[^:]*:.+@|(password|secret|token|-key)=[^&]/i;

/**
 * Autocompletion would store the value, and a spell checker may upload it.
 * @param {string} placeholder
 * @param {object} [more]
 * @returns {HTMLInputElement}
 */
const input = (placeholder, more) =>
  h("input", { placeholder, autocomplete: "off", autocapitalize: "off", spellcheck: "false", ...more });

/**
 * @param {string} example
 * @returns {HTMLTextAreaElement}
 */
const rulesInput = (example) =>
  h("textarea", { rows: 2, placeholder: `e.g. ${example}`, autocapitalize: "off", spellcheck: "false" });

/** @param {HTMLTextAreaElement} control */
const rulesIn = (control) => control.value.split("\n").filter((line) => line.trim());

/**
 * @param {string} label
 * @param {HTMLInputElement | HTMLTextAreaElement} control
 * @param {string} hint
 */
function field(label, control, hint) {
  const id = `hint-${label.replaceAll(" ", "-")}`;
  control.setAttribute("aria-describedby", id);
  return h("div.field", h("label", label, control), h("small.muted", { id }, withCode(hint)));
}

/**
 * @param {string[]} all
 * @param {string[]} current
 * @param {(globs: { included: string[], excluded: string[] }) => void} apply
 */
function chooseTables(all, current, apply) {
  let isChosen = false;
  const future = h("input", { type: "checkbox", "aria-label": FUTURE_LABEL, onchange: () => (isChosen = true) });
  // Until the user chooses, the option is whichever needs fewer globs.
  const update = () => {
    if (!isChosen) future.checked = bySchema(all, list.selected).excluded.length < list.selected.size;
  };
  const list = new Checklist(all, current, update);
  update();
  formDialog("Choose tables", [list.root, h("label.consent", future, FUTURE_LABEL)], "Use these tables", async () => {
    const { selected } = list;
    if (!selected.size) throw new Error("Select at least one table.");
    apply(future.checked ? bySchema(all, selected) : { included: [...selected].sort().map(escapeGlob), excluded: [] });
  });
}

class PipelineForm {
  /** The keys are the request's fields, which findings refer to. */
  fields = {
    name: input("e.g. shop", { required: true, pattern: "[\\w\\-]+", title: "Letters, digits, - and _" }),
    source_url: input("postgresql://USER:PASSWORD@HOST:5432/DATABASE", { required: true }),
    target_urls: input("postgresql://USER:PASSWORD@HOST:5432/DATABASE", { required: true }),
    tables: input("All of the schema public, or of the MySQL database"),
    exclude_tables: input("None"),
    conditions: rulesInput("articles: status = 'published'"),
    target_schemas: rulesInput("public=shop"),
    embeds: rulesInput("articles.author: authors(name) ON author_id=id"),
  };
  ordered = h("input", { type: "radio", name: "format", checked: true });
  adopt = h("input", { type: "checkbox", "aria-label": ADOPT_LABEL });
  /** Appears once a check has found a copy that needs it. */
  consent = h("div");
  status = h("p.grow", { role: "status" }, h("span.muted", NOT_CHECKED));
  results = h("div.stack");
  buttons = {
    choose: button("Choose tables…", () => this.run("Listing the tables…", () => this.choose()), { class: "choose" }),
    // Enter activates this button, so that it cannot start a pipeline by accident.
    check: h("button", "Check"),
    start: button("Start pipeline", () => this.run("Checking both ends, and starting…", () => this.start()), {
      class: "primary",
    }),
  };
  isBusy = false;
  /** The warnings that the user has already seen. */
  seen = new Set();

  /** @param {AbortSignal} signal */
  constructor(signal) {
    this.signal = signal;
    const onsubmit = (/** @type {Event} */ event) => {
      event.preventDefault();
      this.run("Checking both ends…", async () => this.show(await this.check()));
    };
    const oninput = (/** @type {Event} */ event) => {
      // The consent was for the copy that the earlier fields named.
      if (event.target !== this.adopt) this.adopt.checked = false;
      this.edited();
    };
    const bar = h("div.bar", this.status, this.buttons.check, this.buttons.start);
    this.checks = card("Checks", this.results, this.consent, bar);
    /** @type {HTMLFormElement} */
    this.root = h("form.stack.pipeline-form", { onsubmit, oninput }, this.cards(), this.checks);
    // The format cannot be made read-only like the other fields.
    this.root.onclick = (event) => {
      if (this.isBusy) event.preventDefault();
    };
  }

  cards() {
    const { name, source_url, target_urls, tables, exclude_tables } = this.fields;
    /** @type {(radio: HTMLElement, title: string, text: string) => HTMLElement} */
    const format = (radio, title, text) => h("label.format", h("strong", title), radio, h("small.muted", text));
    const urls =
      "Workers connect to these URLs. Percent-encode special characters. With a config provider, a password can be `${env:NAME}`.";
    return [
      card(
        "Source and target",
        field("Name", name, "Also the prefix of the pipeline's connectors and topics."),
        field("Source URL", source_url, "`postgresql://`, `mysql://` or `mariadb://`."),
        field(
          "Target URL",
          target_urls,
          "An existing database, or `elasticsearch://` or `opensearch://HOST:9200/INDEX_PREFIX`.",
        ),
        h("small.muted", withCode(urls)),
      ),
      card(
        "Format",
        h(
          "div.halves",
          { role: "radiogroup", "aria-label": "Format" },
          format(
            this.ordered,
            "Ordered",
            "For a copy that you query. Copies whole transactions, indexes and tables without a key.",
          ),
          format(
            h("input", { type: "radio", name: "format" }),
            "Topic per table",
            "Needs Kafka. For transforms, parallel sink tasks, or consumers of Debezium's records. Deletes other rows in its target tables.",
          ),
        ),
      ),
      card(
        "Tables",
        h(
          "div.halves",
          field("Tables to copy", tables, "Globs such as `public.*, sales.orders`."),
          field("Tables to exclude", exclude_tables, "Globs such as `log_*`."),
        ),
        this.buttons.choose,
      ),
      this.rulesCard(),
    ];
  }

  rulesCard() {
    const { conditions, target_schemas, embeds } = this.fields;
    return card(
      "Rules",
      h("small.muted", "Optional, and only for the ordered format. Write one rule on each line."),
      field("Row conditions", conditions, "Copies only the matching rows."),
      field("Target schemas", target_schemas, "Lets several databases share one target."),
      field("Embedded rows", embeds, "Adds joined rows to search documents."),
    );
  }

  edited() {
    this.root.toggleAttribute("data-unsaved", true);
    for (const url of [this.fields.source_url, this.fields.target_urls]) {
      url.classList.toggle("masked", SECRET_IN_URL.test(url.value.replace(REFERENCE, "")));
    }
    // The findings stay, because the user may be following their fixes.
    render(
      this.status,
      h("span.muted", this.results.hasChildNodes() ? "The form has changed since this check." : NOT_CHECKED),
    );
  }

  /**
   * Locks the form while `work` runs, so that its result describes what the form shows.
   * @param {string} activity
   * @param {() => Promise<void>} work
   */
  async run(activity, work) {
    if (this.isBusy || !this.root.reportValidity()) return;
    this.setBusy(true);
    render(this.results);
    render(this.status, activity);
    try {
      await work();
    } catch (error) {
      render(this.status, h("span.bad.lines", withCode(error instanceof Error ? error.message : String(error))));
    }
    this.setBusy(false);
    this.checks.scrollIntoView({ block: "nearest" });
  }

  /** @param {boolean} isBusy */
  setBusy(isBusy) {
    this.isBusy = isBusy;
    this.root.classList.toggle("busy", isBusy);
    for (const control of Object.values(this.fields)) control.readOnly = isBusy;
    for (const control of Object.values(this.buttons)) control.ariaDisabled = String(isBusy);
  }

  request() {
    const { source_url, target_urls, tables, exclude_tables } = this.fields;
    return {
      source_url: source_url.value.trim(),
      target_urls: [target_urls.value.trim()],
      tables: globsIn(tables),
      exclude_tables: globsIn(exclude_tables),
      conditions: rulesIn(this.fields.conditions),
      target_schemas: rulesIn(this.fields.target_schemas),
      embeds: rulesIn(this.fields.embeds),
      ordered: this.ordered.checked,
      ...(this.adopt.checked && { adopt: true }),
      return_findings: true,
    };
  }

  /**
   * @param {object} [overrides]
   * @returns {Promise<Plan>}
   */
  async check(overrides) {
    return JSON.parse(
      await send("POST", path`pipelines/${this.fields.name.value}/check`, { ...this.request(), ...overrides }),
    );
  }

  /** @param {Plan} plan */
  show(plan) {
    const errors = plan.findings.filter(isError);
    const labels = new Map([["ordered", "Format"]]);
    for (const [key, control] of Object.entries(this.fields)) {
      const own = plan.findings.filter((one) => (one.field || one.key) === key);
      control.ariaInvalid = String(own.some(isError));
      control.classList.toggle("warned", own.length > 0 && !own.some(isError));
      labels.set(key, control.labels?.[0].textContent ?? key);
    }
    // The user knows the fields, but not yet the connectors.
    const findings = plan.findings.map((one) => ({
      ...one,
      connector: labels.get(one.field || one.key) ?? one.connector,
    }));
    this.seen = new Set(plan.findings.map(({ message }) => message));
    const warnings = plan.findings.length > 0 && `, with ${plural(plan.findings.length, "warning")}`;
    const summary = plan.is_valid
      ? h("span.verdict.healthy", `The checks passed for ${plural(plan.tables.length, "table")}`, warnings, ".")
      : h("span.verdict.error", `The checks found ${plural(errors.length, "error")}. Nothing was created.`);
    render(this.results, planDetails({ ...plan, findings }));
    render(this.status, summary);

    const needsConsent = this.adopt.checked || plan.findings.some(({ code }) => code === "released");
    this.consent.replaceChildren(...(needsConsent ? [h("label.consent", this.adopt, ADOPT_LABEL)] : []));
  }

  async choose() {
    const [widest, current] = await Promise.all([
      widestPlan((tables) => this.check({ tables, exclude_tables: [], conditions: [], embeds: [] })),
      this.check(),
    ]);
    this.show(current);
    const all = [...new Set([...widest.tables, ...current.tables])];
    if (!all.length || this.signal.aborted) return;
    chooseTables(all, current.tables, ({ included, excluded }) => {
      this.fields.tables.value = included.join(", ");
      this.fields.exclude_tables.value = excluded.join(", ");
      this.edited();
    });
  }

  async start() {
    const name = this.fields.name.value;
    // The same request would change an existing pipeline.
    /** @type {{ pipelines: { name: string }[] }} */
    const { pipelines } = await get("pipelines");
    if (pipelines.some((pipeline) => pipeline.name === name)) {
      throw new Error(`Pipeline ${name} exists. Choose another name, or change that pipeline on its page.`);
    }

    /** @type {Plan} */
    const plan = JSON.parse(await send("PUT", path`pipelines/${name}`, this.request()));
    if (!plan.is_valid) return this.show(plan);
    this.root.removeAttribute("data-unsaved");
    announce(`Started ${name}.`);
    if (!this.signal.aborted) location.hash = pipelineLink(name);
    if (plan.findings.some(({ message }) => !this.seen.has(message)))
      report(`Started ${name}, with warnings`, planDetails(plan));
  }
}

/**
 * @param {HTMLElement} root
 * @param {ViewContext} context
 */
export function newPipelineView(root, { signal, may, lacksKafka }) {
  if (!may("pipeline.create")) throw new Error("Your roles do not allow pipeline.create.");
  nameControls(signal, FIELD_LABELS);
  root.append(
    h("p", h("a", { href: "#/pipelines" }, "‹ Pipelines")),
    heading("New pipeline"),
    new PipelineForm(signal).root,
  );
  // Only the ordered format, which is the default, works without Kafka.
  if (lacksKafka) root.querySelector("section:has([aria-label=Format])")?.remove();
  const hint = root.querySelector("#hint-Target-URL");
  get("connector-plugins")
    .then((/** @type {{ target_url?: string }[]} */ plugins) => {
      for (const url of new Set(plugins.map((plugin) => plugin.target_url))) {
        if (url) hint?.append(" Or ", h("code", url), ".");
      }
    })
    // The form works without this hint.
    .catch(() => {});
}
