// The tabs about a connector's tasks: what they do, and what went wrong.

import { get, parseExactly, path, send } from "./api.js";
import { charts } from "./charts.js";
import { h, render } from "./dom.js";
import { action, announce, poll } from "./feedback.js";
import { limitsCard } from "./limits.js";
import { fetchHistory } from "./load-history.js";
import { autoscalingCard, getPlacement, placementCard } from "./placement.js";
import { badge, button, card, empty, number, rateTitle, table, time, words } from "./widgets.js";

const unitName = (task) => (task == null ? "Connector" : `Task ${task}`);

// A unit that waits for a database or a worker has not failed, and only its trace says so.
async function traces(load) {
  const status = await get(path`connectors/${load.name}/status`).catch((error) => {
    if (error.status !== 404) throw error;
  });
  const title = (id, state) => {
    if (state === "FAILED") return h("span.bad", `${unitName(id)} failed`);
    const isSkipping = load.tasks.some(({ task, is_skipping }) => task === id && is_skipping);
    return isSkipping ? h("span.bad", `${unitName(id)} skips every record`) : h("span.warn", `${unitName(id)} is waiting`);
  };
  const troubled = status ? [status.connector, ...status.tasks].filter(({ trace }) => trace) : [];
  return troubled.map(({ id, state, trace }) => card(title(id, state), h("pre", trace)));
}

export function size(bytes) {
  if (bytes == null) return "–";
  const power = Math.min(Math.floor(Math.log10(bytes || 1) / 3), 4);
  return `${(bytes / 1000 ** power).toFixed(power && 1)} ${["B", "kB", "MB", "GB", "TB"][power]}`;
}

function snapshotText({ tables_done, tables, rows_done, estimated_rows }) {
  const estimate = estimated_rows > rows_done ? ` of about ${number(estimated_rows)}` : "";
  return `${tables_done} of ${tables} tables, ${number(rows_done)}${estimate} rows`;
}

// Only change data capture sources report their progress.
function progressCard(tasks) {
  const rows = tasks.filter(({ load }) => load?.progress).map(({ task, load }) => ({ task, ...load.progress }));
  const columns = [
    { title: "Task", cell: ({ task }) => task },
    { title: "Snapshot", cell: ({ snapshot }) => (snapshot ? snapshotText(snapshot) : "–") },
    { title: "Source lag", style: "number", cell: ({ lag_bytes }) => size(lag_bytes) },
    { title: "Retained log", style: "number", cell: ({ retained_bytes }) => size(retained_bytes) },
  ];
  return rows.length > 0 && card("Progress", table("Progress", columns, rows, ({ task }) => task));
}

export function tasksTab(root, { name, may, lacksKafka }) {
  const figure = (title, field, style = "") => ({
    title,
    style: `number ${style}`,
    cell: ({ load }) => number(load?.[field]),
  });
  const restart = (task) =>
    action(async () => {
      await send("POST", path`connectors/${name}/tasks/${task}/restart`);
      announce(`Asked task ${task} to restart.`);
    });
  const columns = [
    { title: "Task", cell: ({ task }) => task },
    {
      title: "State",
      cell: ({ state, is_starting, is_skipping, load }) => {
        if (is_starting) return badge("STARTING");
        return badge(is_skipping ? "SKIPPING" : state === "RUNNING" && load?.is_throttled ? "THROTTLED" : state);
      },
    },
    !lacksKafka && { title: "Worker", style: "extra", cell: ({ worker }) => worker },
    figure(rateTitle("In/s"), "in_per_second", "extra"),
    figure(rateTitle("Out/s"), "out_per_second"),
    figure("Delivered", "records_out", "extra"),
    !lacksKafka && figure("Lag", "lag"),
    figure("Errors", "errors", "extra"),
    figure("Retries", "retries", "extra"),
    may("connector.restart") && {
      title: "Action",
      style: "number",
      cell: ({ task }) => button("Restart", restart(task), { "aria-label": `Restart task ${task}` }),
    },
  ].filter(Boolean);
  const tasksCard = ({ tasks }) =>
    card("Tasks", tasks.length ? table("Tasks", columns, tasks, ({ task }) => task) : empty("No tasks."));
  if (lacksKafka) return (load) => render(root, tasksCard(load), progressCard(load.tasks), limitsCard(load, may));
  return async (load) => {
    const [failures, used, placement] = await Promise.all([
      traces(load),
      get(path`connectors/${name}/topics`),
      getPlacement(name),
      fetchHistory(name),
    ]);
    render(
      root,
      charts(name, load.type !== "source"),
      tasksCard(load),
      progressCard(load.tasks),
      failures,
      h("div.side-by-side", limitsCard(load, may), autoscalingCard(load, placement)),
      placementCard(load, placement, may, size),
      card("Topics", h("p", used[name].topics.join(", ") || "None used yet.")),
    );
  };
}

function recordError(error) {
  const json = JSON.stringify;
  const position =
    error.offset == null
      ? `${json(error.source_partition)} at ${json(error.source_offset)}`
      : `partition ${json(error.partition)}, offset ${json(error.offset)}`;
  return h(
    "li",
    time(error.time),
    h(
      "div",
      h("strong", words(error.outcome ?? "ERROR")),
      " ",
      h("span.muted", `${words(error.stage || "UNKNOWN")} · ${error.topic} · ${position}`),
      h("pre", error.message),
    ),
  );
}

function unitErrors({ task, stall, next_start, failures, record_errors, record_error_count }) {
  return card(
    unitName(task && JSON.stringify(task)),
    stall && h("p.warn", "Stalled since ", time(stall.since), `: ${stall.reason}`),
    next_start && h("p", "Starts again at ", time(next_start)),
    record_errors.length > 0 &&
      h("p.muted", `The last ${record_errors.length} of ${JSON.stringify(record_error_count)} record errors.`),
    h(
      "ol.timeline",
      failures
        .toReversed()
        .map((failure) => h("li", time(failure.time), h("div", h("strong.bad", "Failed"), h("pre", failure.message)))),
      record_errors.toReversed().map(recordError),
    ),
  );
}

export function errorsTab(root, { signal, name }) {
  poll(signal, async () => {
    const text = await send("GET", path`connectors/${name}/diagnostics`);
    const units = parseExactly(text).units.filter(
      (unit) => unit.stall || unit.failures.length || unit.record_errors.length,
    );
    render(root, units.length ? units.map(unitErrors) : card("Errors", empty("No recent errors.")));
  });
}
