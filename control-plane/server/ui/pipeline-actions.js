// The buttons of a pipeline, and their dialogs.

import { path, send } from "./api.js";
import { h, render } from "./dom.js";
import { action, announce, ask, showDialog } from "./feedback.js";
import { formDialog } from "./form-dialog.js";
import { withCode } from "./messages.js";
import { connectorsOf } from "./overview.js";
import { planDetails } from "./pipeline-findings.js";
import { escapeGlob, globsIn, widestPlan } from "./table-globs.js";
import { Checklist } from "./table-list.js";
import { verifyDialog } from "./verify.js";
import { button, plural, words } from "./widgets.js";

/** @import { Plan } from "./pipeline-findings.js" */
/** @import { Pipeline } from "./pipelines.js" */
/** @typedef {Partial<Record<"ordered" | "adopt" | "dry_run", boolean>>} Flags */
/** @typedef {{ add_tables?: string[], remove_tables?: string[] } & Flags} Change */
/** @typedef {Record<"kind" | "name" | "state" | "note", string>} Resource */

const MAX_UNFOLDED_RESOURCES = 5;
const FORCE_LABEL = "Delete the connectors even if something else cannot be removed";
const ADOPT_LABEL = "Adopt and overwrite earlier copies";

/** @param {Pipeline} pipeline */
const tablesOf = ({ targets }) => [...new Set(targets.flatMap(({ tables }) => tables.map(({ name }) => name)))];

/**
 * Shows a result that the user must be able to read at leisure.
 * @param {string} title
 * @param {unknown} content
 */
export function report(title, content) {
  const close = button("Close", () => dialog.close());
  /** @type {HTMLDialogElement} */
  const dialog = h("dialog.review", { "aria-label": title }, h("h2", title), content, h("div.bar", close));
  showDialog(dialog);
}

/**
 * @param {string} name
 * @param {Change} change
 * @returns {Promise<Plan>}
 */
const patch = async (name, change) =>
  JSON.parse(await send("PATCH", path`pipelines/${name}`, { ...change, return_findings: true }));

/**
 * @param {string} name
 * @param {Change} change
 * @param {HTMLElement} findings Shows why the change was rejected.
 */
async function apply(name, change, findings) {
  const plan = await patch(name, change);
  if (!plan.is_valid) {
    render(findings, planDetails(plan));
    findings.scrollIntoView();
    throw new Error("Nothing was changed. Fix the errors, and try again.");
  }
  announce(`Changed ${name}.`);
  return plan;
}

/**
 * @param {Pipeline} pipeline
 * @param {"pause" | "resume"} verb
 */
async function setState(pipeline, verb) {
  for (const connector of connectorsOf(pipeline)) await send("PUT", path`connectors/${connector}/${verb}`);
  announce(`Asked ${pipeline.name} to ${verb}.`);
}

/** @param {Pipeline} pipeline */
const failingConnectors = ({ reasons }) =>
  new Set(reasons.filter(({ severity }) => severity === "FAILING").map(({ connector }) => connector));

/** @param {Pipeline} pipeline */
async function restart(pipeline) {
  for (const connector of failingConnectors(pipeline))
    await send("POST", `${path`connectors/${connector}/restart`}?includeTasks=true`);
  announce(`Asked ${pipeline.name} to restart.`);
}

/** @param {Pipeline} pipeline */
async function pause(pipeline) {
  const warning =
    "Until you resume it, a PostgreSQL source retains WAL, and a MySQL source can purge binlogs that the copy needs. " +
    "To stop only the writes to a target, pause its connector.";
  if (await ask(`Pause ${pipeline.name}?`, warning, "Pause pipeline")) await setState(pipeline, "pause");
}

/** @param {Pipeline} pipeline */
function resync(pipeline) {
  const { name, ordered } = pipeline;
  const list = new Checklist(tablesOf(pipeline), [], () => {});
  const all = h("input", { type: "checkbox", "aria-label": "The whole pipeline" });
  all.onchange = () => (list.root.inert = all.checked);
  const content = [
    h(
      "p",
      "This reads the tables again. ",
      ordered
        ? "Their old rows stay readable meanwhile."
        : h(
            "span.warn",
            "Each copy is incomplete while it reloads, and every consumer of its topic receives a truncation and the rows.",
          ),
    ),
    list.tables.length > 0 && list.root,
    h("label.consent", all, "The whole pipeline", ordered && ", even if the source was restored or replaced"),
  ];
  formDialog(`Resync ${name}`, content, "Start resync", async () => {
    if (!all.checked && !list.selected.size) throw new Error("Select at least one table, or the whole pipeline.");
    const tables = all.checked ? [] : [...list.selected];
    const { target_state } = JSON.parse(await send("POST", path`pipelines/${name}/resync`, { tables }));
    const when = target_state === "RUNNING" ? "" : " It starts when you resume the source.";
    announce(`Requested a resync of ${tables.length ? plural(tables.length, "table") : "all tables"}.${when}`);
  });
}

/**
 * @param {Pipeline} pipeline
 * @param {"add_tables" | "remove_tables"} field
 * @param {string[]} choices
 * @param {unknown} explanation
 */
function changeTables({ name, ordered }, field, choices, explanation) {
  const [list, findings] = [new Checklist(choices, [], () => {}), h("div.stack")];
  const globs = h("input", { placeholder: "e.g. sales.*, log_*", spellcheck: "false", autocapitalize: "off" });
  const adopt = h("input", { type: "checkbox" });
  const content = [
    explanation,
    choices.length > 0 && list.root,
    h("label", "Globs, which also match future tables", globs),
    ordered && field === "add_tables" && h("label.consent", adopt, ADOPT_LABEL),
    findings,
  ];
  formDialog(`${words(field)}: ${name}`, content, words(field), async () => {
    const tables = [...[...list.selected].map(escapeGlob), ...globsIn(globs)];
    if (!tables.length) throw new Error("Select a table, or enter a glob.");
    const plan = await apply(name, { [field]: tables, adopt: adopt.checked }, findings);
    if (plan.findings.length || plan.script) report(`Changed ${name}, with warnings`, planDetails(plan));
  });
}

/**
 * @param {Pipeline} pipeline
 * @param {AbortSignal} signal
 */
async function addTables(pipeline, signal) {
  const plan = await widestPlan((add_tables) => patch(pipeline.name, { add_tables, dry_run: true }));
  if (signal.aborted) return;
  const copied = new Set(tablesOf(pipeline));
  const others = plan.tables.filter((name) => !copied.has(name));
  const text = others.length
    ? "The copy stays readable while the new tables load."
    : "The source lists no other tables.";
  changeTables(pipeline, "add_tables", others, plan.tables.length ? h("p", text) : planDetails(plan));
}

/** @param {Pipeline} pipeline */
const removeTables = (pipeline) =>
  changeTables(
    pipeline,
    "remove_tables",
    tablesOf(pipeline),
    h("p", "Their copies remain, but are no longer updated."),
  );

/**
 * @param {Pipeline} pipeline
 * @param {AbortSignal} signal
 */
async function switchFormat({ name }, signal) {
  const findings = h("div.stack", planDetails(await patch(name, { ordered: true, dry_run: true })));
  if (signal.aborted) return;
  const content = [
    h("p", "Every table is loaded again, and its copy stays readable meanwhile. Transactions then arrive whole."),
    h("p.warn", "This cannot be undone."),
    findings,
  ];
  formDialog(`Switch ${name} to the ordered format?`, content, "Switch format", async () => {
    await apply(name, { ordered: true }, findings);
  });
}

/**
 * @param {string} title
 * @param {Resource[]} resources
 */
function resourceList(title, resources) {
  const items = [...Map.groupBy(resources, ({ kind }) => kind)].map(([kind, group]) => {
    const lines = group.map(({ name, note }) => h("p", h("code", name), note && h("small.detail", withCode(note))));
    const isFolded = group.length > MAX_UNFOLDED_RESOURCES;
    return [
      h("dt.muted", words(kind)),
      h("dd", isFolded ? h("details", h("summary", plural(group.length, kind)), lines) : lines),
    ];
  });
  return resources.length > 0 && h("div.field", h("strong", title), h("dl.resources", { "aria-label": title }, items));
}

/**
 * @param {Pipeline} pipeline
 * @param {AbortSignal} signal
 */
async function remove({ name }, signal) {
  /** @type {(query: string) => Promise<Partial<Record<string, Resource[]>>>} */
  const request = async (query) => {
    /** @type {{ resources: Resource[] }} */
    const { resources } = JSON.parse(await send("DELETE", `${path`pipelines/${name}`}?${query}`));
    return Object.groupBy(resources, ({ state }) => state);
  };
  // With `force`, the dry run also succeeds while the source is unreachable.
  const { PLANNED = [], KEPT = [], FAILED = [] } = await request("dry_run=true&force=true");
  if (signal.aborted) return;
  const force = h("input", { type: "checkbox", "aria-label": FORCE_LABEL });
  const consent = h("label.consent.warn", { hidden: !FAILED.length }, force, FORCE_LABEL);
  const content = [
    h("p", "The copied tables remain, but are no longer updated. This cannot be undone."),
    resourceList("Will be removed", PLANNED),
    resourceList("Will be kept", KEPT),
    resourceList("Cannot be removed now", FAILED),
    consent,
  ];
  const submit = async () => {
    const result = await request(`force=${force.checked}`).catch((error) => {
      consent.hidden = false;
      throw error;
    });
    announce(`Deleted ${name}.`);
    if (!signal.aborted) location.hash = "#/pipelines";
    const remaining = [...(result.FAILED ?? []), ...(result.KEPT ?? [])];
    if (remaining.length > KEPT.length) report(`Deleted ${name}`, resourceList("Not removed", remaining));
  };
  formDialog(`Delete ${name}?`, content, "Delete pipeline", submit, "danger");
}

/**
 * @param {Pipeline} pipeline
 * @param {string[]} allowed The actions allowed for all of its connectors.
 * @param {AbortSignal} signal Aborts when the user leaves the view, after which no form may open.
 */
export function actionButtons(pipeline, allowed, signal) {
  /** @type {(label: string, needs: string, open: (pipeline: Pipeline, signal: AbortSignal) => unknown, style?: string) => unknown} */
  const offer = (label, needs, open, style) =>
    allowed.includes(needs) &&
    button(
      label,
      action(() => open(pipeline, signal)),
      { class: style },
    );
  const sinks = pipeline.targets.map(({ sink }) => sink);
  return [
    pipeline.state === "RUNNING"
      ? offer("Pause…", "connector.pause", pause)
      : offer("Resume", "connector.resume", () => setState(pipeline, "resume")),
    failingConnectors(pipeline).size > 0 && offer("Restart", "connector.restart", restart),
    sinks.length > 0 && [
      offer("Verify…", "verification.start", () => verifyDialog(pipeline.source, sinks)),
      offer("Resync…", "connector.resync", resync),
      offer("Add tables…", "connector.configure", addTables),
      offer("Remove tables…", "connector.configure", removeTables),
      !pipeline.ordered && offer("Switch to ordered…", "connector.configure", switchFormat),
    ],
    offer("Delete…", "connector.delete", remove, "danger"),
  ];
}

/**
 * Returns the labels of the buttons and options, by the flags and commands that they replace in messages.
 * @param {Pipeline} pipeline
 * @param {string[]} allowed
 * @returns {Record<string, string | false>}
 */
export function controlLabels(pipeline, allowed) {
  const { name, source } = pipeline;
  /** @type {(needs: string, label: string, quoted: string[]) => [string, string | false][]} */
  const control = (needs, label, quoted) => quoted.map((one) => [one, allowed.includes(needs) && label]);
  const restarts = [...failingConnectors(pipeline)].map((one) => `kcctl restart connector ${one} --tasks failed`);
  return Object.fromEntries([
    ...control("connector.restart", "Restart", restarts),
    ...control("connector.resume", "Resume", [`kcctl resume ${name}`]),
    ...control("verification.start", "Verify…", ["kcctl verify", `kcctl verify ${name}`, `kcctl verify ${source}`]),
    ...control("connector.resync", "Resync…", ["kcctl resync", `kcctl resync ${name}`, `kcctl resync ${source}`]),
    ...control("connector.configure", "Add tables…", ["--add-tables"]),
    ...control("connector.configure", "Remove tables…", ["--remove-tables"]),
    ...control("connector.configure", "Switch to ordered…", [`kcctl patch pipeline ${name} --ordered`]),
    ...control("connector.configure", ADOPT_LABEL, ["--adopt"]),
    ...control("connector.delete", "Delete…", [`kcctl delete pipeline ${name}`]),
    ...control("connector.delete", FORCE_LABEL, ["--force"]),
  ]);
}
