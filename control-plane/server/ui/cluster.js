// The first view: totals, connectors, workers and the latest events.

import { get } from "./api.js";
import { Selection } from "./bulk.js";
import { nameCell, stateCell, topicsCell } from "./cells.js";
import { CLUSTER, charts, copyCharts, plot, record, sum } from "./charts.js";
import { h, render } from "./dom.js";
import { eventList } from "./events.js";
import { poll } from "./feedback.js";
import { VERDICTS, healthCell, verdictRank } from "./health.js";
import { fetchHistory } from "./load-history.js";
import { WORST_FIRST, parseSearch, readOverview, readPipelines, stateOf, withCopyFigures } from "./overview.js";
import { size } from "./tasks.js";
import { badge, button, card, empty, heading, number, rateTitle, table, words } from "./widgets.js";

const PAGE_ROWS = 25;

// The server sorts by name, and that breaks ties.
const ORDERS = {
  "Problems first": (connector) =>
    verdictRank(connector.health) * WORST_FIRST.length + WORST_FIRST.indexOf(stateOf(connector)),
  "By name": () => 0,
  "Highest rate": ({ rate, rowRate }) => -(rowRate ?? rate),
  "Highest lag": ({ lag }) => -lag,
  "Most errors": ({ errors }) => -errors,
};

const trend = (name, field, value) => h("span.trend", plot(name, field), h("span", number(value)));

/** @type {(name: string, field: string, value: number | null | undefined, unit: string) => unknown} */
const copyTrend = (name, field, value, unit) =>
  value == null ? "–" : [trend(name, field, value), h("small.detail", unit)];

const connectorColumns = (selection, search) => [
  {
    title: h("div.named", selection.checkbox(), "Name"),
    style: "name",
    cell: (connector) => h("div.named", selection.checkbox(connector.name), nameCell(connector)),
  },
  { title: "State", cell: stateCell },
  { title: "Health", style: "health", cell: ({ health }) => healthCell(health) },
  { title: "Topics", style: "extra", cell: (connector) => topicsCell(connector, search) },
  {
    title: "Tasks running",
    style: "extra number",
    cell: ({ tasks }) => `${tasks.RUNNING ?? 0} of ${sum(Object.values(tasks), Number) ?? 0}`,
  },
  {
    title: rateTitle("Records/s"),
    style: "number",
    cell: ({ name, rate, isOrdered, rowRate }) =>
      isOrdered ? copyTrend(name, "rowRate", rowRate, "rows/s") : trend(name, "rate", rate),
  },
  {
    title: "Lag",
    style: "number",
    cell: ({ name, lag, lag_bytes, isOrdered, lagSeconds }) => {
      if (lag_bytes != null) return size(lag_bytes);
      return isOrdered ? copyTrend(name, "lagSeconds", lagSeconds, "seconds") : trend(name, "lag", lag);
    },
  },
  {
    title: "Errors",
    style: "extra number",
    cell: ({ name, errors }) => (errors ? trend(name, "errorRate", errors) : number(errors)),
  },
];

const WORKER_COLUMNS = [
  { title: "Name", cell: ({ name, problem }) => [name, problem && h("p.bad", problem)] },
  {
    title: "State",
    cell: ({ state, process }) =>
      h("div.tags", badge(state ?? "UNKNOWN"), process?.is_under_memory_pressure && badge("MEMORY_PRESSURE")),
  },
  { title: "Version", style: "extra muted", cell: ({ version }) => version },
  { title: "Units", style: "number", cell: ({ units }) => units },
  {
    title: "Memory",
    style: "number",
    cell: ({ process }) => (process?.memory_bytes ? `${Math.round(process.memory_bytes / 1e6)} MB` : "–"),
  },
];

// Outlives the view, so that the list is the same after a visit to a connector.
const filter = { text: "", state: null, verdict: null, order: "Problems first", rows: PAGE_ROWS };

function controls(connectors, change) {
  const byState = Map.groupBy(connectors, stateOf);
  const chip = (state, count) =>
    button(`${words(state ?? "ALL")} ${count}`, () => change({ state, verdict: null }), {
      "data-key": state,
      class: state?.endsWith("FAILED") ? "chip bad" : "chip",
      "aria-pressed": String(filter.state === state && !filter.verdict),
    });
  const states = WORST_FIRST.filter((state) => byState.has(state) || state === filter.state);
  const byVerdict = Map.groupBy(connectors, ({ health }) => health?.verdict);
  const verdictChip = (verdict) =>
    button(`${words(verdict)} ${byVerdict.get(verdict)?.length ?? 0}`, () => change({ state: null, verdict }), {
      "data-key": verdict,
      class: `chip verdict ${verdict}`,
      "aria-pressed": String(filter.verdict === verdict),
    });
  return h(
    "div.bar",
    h(
      "div.bar.grow.chips",
      { role: "group", "aria-label": "Filter by health or state" },
      chip(null, connectors.length),
      VERDICTS.filter((verdict) => byVerdict.has(verdict) || verdict === filter.verdict).map(verdictChip),
      states.map((state) => chip(state, byState.get(state)?.length ?? 0)),
    ),
    h("input.search", {
      type: "search",
      "aria-label": "Search",
      placeholder: "Search name, class or topic",
      value: filter.text,
      oninput: ({ target }) => change({ text: target.value }),
    }),
    h(
      "select",
      { "aria-label": "Order", onchange: ({ target }) => change({ order: target.value }) },
      Object.keys(ORDERS).map((order) => h("option", { selected: order === filter.order }, order)),
    ),
  );
}

function connectorList(connectors, change, selection) {
  const rank = ORDERS[filter.order];
  const search = parseSearch(filter.text);
  const matching = connectors
    .filter((connector) => search.matches(connector))
    .filter((connector) => !filter.state || stateOf(connector) === filter.state)
    .filter(({ health }) => !filter.verdict || health?.verdict === filter.verdict)
    .sort((one, other) => rank(one) - rank(other));
  selection.update(connectors, matching);
  if (!connectors.length) return empty("No connectors yet.");
  const rows = matching.slice(0, filter.rows);
  return [
    controls(connectors, change),
    selection.toolbar(),
    table("Connectors", connectorColumns(selection, search), rows, ({ name }) => name),
    h(
      "div.bar",
      h("small.muted.grow", { role: "status" }, `Showing ${rows.length} of ${matching.length}`),
      rows.length < matching.length && button("Show more", () => change({ rows: filter.rows * 2 })),
    ),
  ];
}

export function clusterView(root, { signal, may }) {
  const [top, workers, events] = [h("div.stack", empty("Loading…")), h("div"), h("div")];
  let connectors;
  const draw = (changes) => {
    Object.assign(filter, changes);
    const copies = connectors.filter(({ isOrdered }) => isOrdered).length;
    const totals = [
      copies > 0 && copyCharts(CLUSTER, "rowRate"),
      (!copies || copies < connectors.length) && charts(CLUSTER),
    ];
    render(top, totals, card("Connectors", connectorList(connectors, draw, selection)));
    selection.syncCheckboxes(top);
  };
  const selection = new Selection(may, draw);
  root.append(
    h(
      "div.bar",
      h("div.grow", heading("Cluster")),
      may("pipeline.create") && h("a.button", { href: "#/new-pipeline" }, "New pipeline"),
      may("connector.create") && h("a.button.primary", { href: "#/new" }, "New connector"),
    ),
    top,
  );
  poll(signal, async () => {
    const [overview, pipelines] = await Promise.all([readOverview(), readPipelines(), fetchHistory(CLUSTER)]);
    connectors = withCopyFigures(overview.connectors, pipelines);
    const samples = connectors.map((connector) => record(connector.name, connector));
    const total = (field) => sum(samples, (sample) => sample[field]);
    // A record that a source writes and a sink reads would count twice in one total.
    const rateOf = (wanted) => sum(connectors, ({ type, rate }) => (type === wanted ? rate : null));
    const lags = connectors.flatMap(({ lagSeconds }) => lagSeconds ?? []);
    record(CLUSTER, {
      rowRate: total("rowRate"),
      lagSeconds: lags.length ? Math.max(...lags) : null,
      sourceRate: rateOf("source"),
      rate: rateOf("sink"),
      lag: total("lag"),
      errorRate: total("errorRate"),
    });
    draw();
    render(
      workers,
      overview.workers.length
        ? table("Workers", WORKER_COLUMNS, overview.workers, ({ name }) => name)
        : empty("No worker has joined. Start one with towpath-worker."),
    );
  });
  if (!may("cluster.read")) return;
  const allEvents = h("p", h("a", { href: "#/events" }, "All events"));
  root.append(h("div.halves", card("Workers", workers), card("Latest events", events, allEvents)));
  poll(signal, async () => render(events, eventList((await get("events?tail=6")).events, { withNames: true })));
  const health = h("p.card.bad", { role: "alert" });
  top.before(health);
  poll(signal, async () =>
    render(
      health,
      await get("health").then(
        () => null,
        (error) => error.status && error.message,
      ),
    ),
  );
}
