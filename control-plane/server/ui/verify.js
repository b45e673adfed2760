// The Verify tab: starts, follows and cancels the verifications of a native CDC source, as `kcctl verify` does.

import { get, path, send } from "./api.js";
import { h, render } from "./dom.js";
import { action, announce } from "./feedback.js";
import { formDialog } from "./form-dialog.js";
import { facts } from "./limits.js";
import { withCode } from "./messages.js";
import { button, card, empty, linkTo, plural, table, time, words } from "./widgets.js";

/** @import { May } from "./limits.js" */

/**
 * @typedef {object} Counts
 * @property {number} source_rows
 * @property {number} topic_records
 * @property {number} target_rows
 * @property {number} missing
 * @property {number} extra
 * @property {number} changed
 * @property {number} repaired
 * @property {number} not_retained
 * @property {number} unchecked
 * @property {number} [schema_differences]
 */

/**
 * @typedef {object} TableResult
 * @property {string} table
 * @property {string} topic
 * @property {string} target
 * @property {string} state
 * @property {Counts | null} counts
 * @property {string[]} gaps
 * @property {string[]} notes
 */

/**
 * @typedef {object} Difference
 * @property {string} table
 * @property {string} key
 * @property {string} kind
 * @property {string} stage
 * @property {string[]} columns
 * @property {boolean} is_in_target
 * @property {boolean} is_repaired
 */

/**
 * @typedef {object} Result
 * @property {string} state
 * @property {string | null} reason
 * @property {Counts | null} counts
 * @property {boolean} has_details
 * @property {TableResult[]} tables
 * @property {Difference[]} differences
 */

/** @typedef {{ sink: string, tables: string[], repair?: boolean, delete_extra?: boolean, max_deletes?: number }} Start */

/**
 * @typedef {object} Verification
 * @property {number} number
 * @property {Start} request
 * @property {string} trigger
 * @property {{ user?: string | null } | null} by
 * @property {number} started_ms
 * @property {Result} result
 */

/** @typedef {{ name: string, may: May }} Context */

/**
 * @template Row
 * @typedef {{ title: string, style?: string, cell: (row: Row) => unknown }} Column
 */

/** The server's default. The confirmation raises it to the number of extra keys that it names. */
const MAX_DELETES = 100;
const DELETE_LABEL = "Also delete extra keys";

/** @type {Record<string, string>} */
const TONES = { EQUAL: "good", DIFFERENT: "bad", FAILED: "bad", RUNNING: "info", CANCELLED: "muted", SKIPPED: "muted" };

/** @type {[string, keyof Counts][]} */
const COUNTS = [
  ["Source rows", "source_rows"],
  ["Topic records", "topic_records"],
  ["Target rows", "target_rows"],
  ["Missing", "missing"],
  ["Extra", "extra"],
  ["Changed", "changed"],
  ["Schema differences", "schema_differences"],
  ["Repaired", "repaired"],
  ["Not retained", "not_retained"],
  ["Unchecked", "unchecked"],
];

/** @param {string} name */
const urlOf = (name) => path`connectors/${name}/verifications`;

/**
 * @param {string} name
 * @param {Verification} verification
 */
export const verificationLink = (name, { number }) => linkTo(name, `verify/${number}`);

/**
 * Shows every digit, because rounding would hide a small difference between two large counts.
 * @param {number} [count]
 */
const exact = (count) => count?.toLocaleString("en") ?? "–";

/** @param {Counts | null} counts */
const differing = (counts) =>
  counts ? counts.missing + counts.extra + counts.changed + (counts.schema_differences ?? 0) : 0;

/** @param {Result} result */
export const isRepairable = ({ state, counts }) => state !== "RUNNING" && differing(counts) > (counts?.repaired ?? 0);

/** @param {string} state */
const outcome = (state) => h("span.badge", { class: TONES[state] ?? "warn" }, words(state || "UNKNOWN"));

/** @param {number} ms */
const timeOf = (ms) => time(new Date(ms).toISOString());

/** @param {Start} request */
const scopeOf = ({ tables, sink }) =>
  `${tables.join(", ") || "all tables"} with the topics${sink && ` and the target of ${sink}`}`;

/** @param {Verification} verification */
export function verificationSummary({ request, started_ms, result }) {
  const remaining = differing(result.counts) - (result.counts?.repaired ?? 0);
  const notes = [
    request.tables.length > 0 && `Only ${plural(request.tables.length, "table")}`,
    remaining > 0 && plural(remaining, "difference"),
    result.reason,
  ];
  return [outcome(result.state), " ", timeOf(started_ms), h("small.detail", withCode(notes.filter(Boolean).join(" · ")))];
}

/** @type {(name: string) => Column<Verification>[]} */
const historyColumns = (name) => [
  { title: "Number", cell: (one) => h("a", { href: verificationLink(name, one) }, one.number) },
  {
    title: "Outcome",
    cell: ({ result }) => [outcome(result.state), result.reason && h("p", h("small", withCode(result.reason)))],
  },
  { title: "Started", style: "run-start", cell: ({ started_ms }) => timeOf(started_ms) },
  {
    title: "Trigger",
    style: "extra unbroken",
    cell: ({ trigger, by }) => (by?.user ? `${words(trigger)} by ${by.user}` : words(trigger)),
  },
  { title: "Sink", style: "extra", cell: ({ request }) => request.sink || "–" },
  { title: "Differences", style: "number", cell: ({ result }) => exact(differing(result.counts)) },
  { title: "Repaired", style: "extra number", cell: ({ result }) => exact(result.counts?.repaired) },
];

/** @type {Column<TableResult>[]} */
const TABLE_COLUMNS = [
  { title: "Table", cell: (row) => row.table },
  {
    title: "Outcome",
    cell: ({ state, gaps, notes }) => [
      outcome(state),
      gaps.map((gap) => h("p.warn", h("small", `Not compared: ${gap}`))),
      notes.map((note) => h("p.muted", h("small", `Note: ${note}`))),
    ],
  },
  { title: "Topic", style: "extra", cell: ({ topic }) => topic || "–" },
  { title: "Target", style: "extra", cell: ({ target }) => target || "–" },
  { title: "Rows", style: "extra number", cell: ({ counts }) => exact(counts?.source_rows) },
  { title: "Differences", style: "number", cell: ({ counts }) => exact(differing(counts)) },
];

/** @type {Column<Difference>[]} */
const DIFFERENCE_COLUMNS = [
  { title: "Key", cell: ({ key }) => h("code", key) },
  { title: "Table", cell: (row) => row.table },
  {
    title: "Difference",
    cell: ({ kind, is_in_target, is_repaired }) => [
      `${words(kind)} in the ${is_in_target ? "target" : "topic"} `,
      is_repaired && h("span.badge.good", "Repaired"),
    ],
  },
  { title: "Stage at fault", cell: ({ stage }) => words(stage) },
  { title: "Columns", cell: ({ columns }) => columns.join(", ") || "–" },
];

/**
 * @param {string} name
 * @param {Start} request
 */
async function start(name, request) {
  const { number } = JSON.parse(await send("POST", urlOf(name), request));
  announce(`Started verification ${number} of ${name}.`);
}

/**
 * @param {string} name
 * @param {string | undefined} lastSink It starts selected.
 */
async function openStartForm(name, lastSink) {
  const view = location.hash;
  /** @type {Record<string, { status?: { type?: string } }>} */
  const connectors = await get("connectors?expand=status");
  if (location.hash !== view) return;
  const sinks = Object.keys(connectors).filter((other) => connectors[other].status?.type === "sink");
  verifyDialog(name, ["", ...sinks.toSorted()], lastSink);
}

/**
 * @param {string} name The source connector.
 * @param {string[]} sinks The choices. An empty name compares only the topics.
 * @param {string} [selected]
 */
export function verifyDialog(name, sinks, selected) {
  const sink = h(
    "select",
    sinks.map((value) => h("option", { value, selected: value === selected }, value || "None: compare only the topics")),
  );
  const tables = h("textarea", { rows: 3, placeholder: "All captured tables", spellcheck: "false" });
  const content = [
    h("label", "Sink", sink),
    h("label", "Tables (optional, one per line)", tables),
    h("p.muted", "This reads every row while writes continue. It pauses nothing and writes nothing."),
  ];
  formDialog(`Verify ${name}`, content, "Start verification", () => {
    /** @type {string[]} */
    const lines = tables.value.split("\n");
    return start(name, { sink: sink.value, tables: lines.map((line) => line.trim()).filter(Boolean) });
  });
}

/**
 * Asks for confirmation, and then repeats a verification with repairs.
 * @param {string} name
 * @param {Start} request
 * @param {{ isOrdered: boolean, extra?: number }} copy `extra` is the number of extra keys that are known.
 */
export function confirmRepair(name, request, { isOrdered, extra = 0 }) {
  const deletes = h("input", { type: "checkbox", "aria-label": DELETE_LABEL });
  const max_deletes = Math.max(extra, MAX_DELETES);
  const tables = request.tables.join(", ") || "all tables";
  const effects = isOrdered
    ? [h("p", `This compares ${tables} again, and reloads each table that differs. A reload deletes extra keys.`)]
    : [
        h("p", `This compares ${scopeOf(request)} again, and sends the current row of each missing or changed key.`),
        h("p.warn", "Every consumer of the topics receives these events."),
      ];
  const content = [
    effects,
    extra > 0 && h("p.warn", `The verification found ${plural(extra, "extra key")}, which the source lacks.`),
    h("label.consent", deletes, DELETE_LABEL),
    h("p.muted", `Delete only if nothing else writes to the target. With more than ${exact(max_deletes)} extra keys, none is deleted.`),
  ];
  formDialog(`Repair the copy of ${name}?`, content, "Verify and repair", async () => {
    if (isOrdered && extra > 0 && !deletes.checked) {
      throw new Error("A table with extra keys cannot be repaired without deleting them. Allow that, or verify only the other tables.");
    }
    await start(name, { ...request, repair: true, delete_extra: deletes.checked, max_deletes });
  });
}

/** @param {Result} result */
function details({ state, counts, has_details, tables, differences }) {
  if (!has_details) {
    const reason = "They need the operator role on both connectors. A worker keeps them only for each target's last verification, until it restarts.";
    return state !== "RUNNING" && empty(`The tables and differences are not available. ${reason}`);
  }
  // Masked keys are not unique, so rows have no key.
  const noKey = () => null;
  return [
    tables.length > 0 && table("Verified tables", TABLE_COLUMNS, tables, noKey),
    differences.length > 0 && table("Differences", DIFFERENCE_COLUMNS, differences, noKey),
    state !== "RUNNING" &&
      differences.length < differing(counts) &&
      h("p.muted", `${exact(differences.length)} of ${plural(differing(counts), "difference")} are listed.`),
  ];
}

/**
 * @param {Verification} verification
 * @param {Context} context
 */
function verificationCard({ number, request, result }, { name, may }) {
  const { state, reason, counts } = result;
  const cancel = action(async () => {
    await send("POST", `${urlOf(name)}/${number}/cancel`);
    announce(`Cancelled verification ${number}.`);
  });
  const repair = action(async () => {
    const view = location.hash;
    /** @type {Record<string, string | null>} */
    const config = await get(path`connectors/${name}/config`);
    const isOrdered = config["copy.ordered"]?.trim().toLowerCase() === "true";
    if (location.hash === view) confirmRepair(name, request, { isOrdered, extra: counts?.extra });
  });
  return card(
    `Verification ${number}`,
    h(
      "div.bar",
      h("p.grow", { role: "status" }, outcome(state), reason && ` ${reason}`),
      state === "RUNNING" && may("verification.cancel") && button("Cancel verification", cancel),
      // A repair has no action of its own. Like a backfill, it needs the editor role.
      isRepairable(result) && may("connector.backfill") && button("Repair…", repair),
    ),
    h("p.muted", `${request.repair ? "Compares and repairs" : "Compares"} ${scopeOf(request)}.`),
    facts(COUNTS.map(([label, field]) => [label, exact(counts?.[field])])),
    details(result),
  );
}

/**
 * @param {Verification | undefined} latest
 * @param {number | null} nextMs
 * @param {Context} context
 */
function startCard(latest, nextMs, { name, may }) {
  const isInProgress = latest?.result.state === "RUNNING";
  const open = action(() => openStartForm(name, latest?.request.sink));
  return card(
    "Verify",
    h(
      "div.bar",
      h("p.muted.grow", "A verification compares the tables with their topics and with a sink's target."),
      may("verification.start") &&
        button("Verify…", isInProgress ? null : open, { class: "primary", "aria-disabled": String(isInProgress) }),
    ),
    nextMs == null
      ? h("p", "No schedule. Set ", h("code", "verify.schedule"), " to a cron expression to add one.")
      : h("p", "Next scheduled verification (your time): ", timeOf(nextMs)),
  );
}

/**
 * Shows the verification whose number is in the address, or the latest. One that starts later replaces it.
 * @param {HTMLElement} root
 * @param {Context} context
 */
export function verifyTab(root, context) {
  const url = urlOf(context.name);
  const linkedNumber = Number(location.hash.split("/")[4]);
  /** @type {number | undefined} */
  let latestAtOpening;
  /**
   * The shown verification with its details. They can be large, so they are not read again after it has ended.
   * @type {Verification | undefined}
   */
  let shown;
  return async () => {
    /** @type {{ verifications: Verification[], next_ms: number | null }} */
    const { verifications, next_ms } = await get(url);
    const latest = verifications.at(-1);
    latestAtOpening ??= latest?.number;
    const linked = verifications.find(({ number }) => number === linkedNumber && latest?.number === latestAtOpening);
    const wanted = linked ?? latest;
    if (!wanted) shown = undefined;
    else if (shown?.started_ms !== wanted.started_ms || shown?.result.state === "RUNNING") {
      shown = await get(`${url}/${wanted.number}`);
    }
    const others = verifications.filter((one) => one !== wanted).toReversed();
    const title = wanted === latest ? "Earlier verifications" : "Other verifications";
    const keyOf = (/** @type {Verification} */ { number }) => number;
    render(
      root,
      startCard(latest, next_ms, context),
      shown && verificationCard(shown, context),
      others.length > 0 && card(title, table(title, historyColumns(context.name), others, keyOf)),
    );
  };
}
