// One connector: its state, its buttons and its tabs.

import { get, path, send } from "./api.js";
import { Backfills } from "./backfill.js";
import { record, sum } from "./charts.js";
import { configurationTab } from "./configure.js";
import { h, render } from "./dom.js";
import { eventsTab } from "./events.js";
import { action, announce, ask, poll } from "./feedback.js";
import { getHealth, healthCard, verdictLabel } from "./health.js";
import { historyTab } from "./history.js";
import { lettersTab } from "./letters.js";
import { throttledCount } from "./limits.js";
import { logTab } from "./log.js";
import { nameControls } from "./messages.js";
import { offsetsTab } from "./offsets.js";
import { connectorsOf, readPipelines, stateOfLoad } from "./overview.js";
import { watchPermissions } from "./permissions.js";
import { pipelineLink } from "./pipelines.js";
import { recordsTab } from "./record-list.js";
import { runsTab } from "./runs.js";
import { errorsTab, tasksTab } from "./tasks.js";
import { verifyTab } from "./verify.js";
import { badge, button, heading, linkTo, words } from "./widgets.js";

// `show(root, context)` may return a function, which is then called with each new load of the connector.
const TABS = [
  { id: "tasks", show: tasksTab, needs: "connector.status" },
  { id: "errors", show: errorsTab, needs: "connector.status" },
  { id: "dead_letters", show: lettersTab, needs: "records.read", needsKafka: true },
  { id: "records", show: recordsTab, needs: "records.read" },
  { id: "runs", show: runsTab, needs: "connector.runs" },
  { id: "events", show: eventsTab, needs: "connector.events" },
  { id: "log", show: logTab, needs: "connector.logs" },
  { id: "configuration", show: configurationTab, needs: "connector.read" },
  { id: "history", show: historyTab, needs: "connector.history" },
  { id: "offsets", show: offsetsTab, needs: "offsets.read" },
  { id: "verify", show: verifyTab, needs: "verification.read", isForCdc: true },
];

function buttons({ name, state, tasks }, may, backfills) {
  const url = path`connectors/${name}`;
  const request = (method, verb, query = "", what = "") =>
    action(async () => {
      await send(method, `${url}/${verb}${query}`);
      announce(`Asked ${name} to ${verb}${what && ` ${what}`}.`);
    });
  const remove = action(async () => {
    if (!(await ask(`Delete ${name}?`, "Its configuration is lost. Its offsets and topics stay.", "Delete connector")))
      return;
    await send("DELETE", url);
    announce(`Deleted ${name}.`);
    location.hash = "#/";
  });
  // A failed or unassigned connector may be meant to run or to pause, so both buttons stay available.
  const target = (verb, reached, query) =>
    may(`connector.${verb}`) &&
    button(words(verb), state === reached ? null : request("PUT", verb, query), {
      "aria-disabled": String(state === reached),
    });
  return [
    target("resume", "RUNNING", "?force=true"),
    target("pause", "PAUSED"),
    target("stop", "STOPPED", "?force=true"),
    may("connector.restart") && button("Restart", request("POST", "restart", "?includeTasks=true")),
    may("connector.restart") &&
      [{ state }, ...tasks].some((unit) => unit.state === "FAILED") &&
      button("Restart failed", request("POST", "restart", "?includeTasks=true&onlyFailed=true", "what has failed")),
    backfills.button(),
    may("connector.delete") && button("Delete", remove, { class: "danger" }),
  ];
}

function controlLabels(name, may) {
  const log = may("connector.logs") && "the Log tab";
  const reset = may("offsets.alter") && "Offsets › Reset";
  return {
    [`kcctl restart connector ${name}`]: may("connector.restart") && "Restart",
    [`kcctl restart connector ${name} --tasks failed`]: may("connector.restart") && "Restart failed",
    [`kcctl resume connector ${name}`]: may("connector.resume") && "Resume",
    [`kcctl stop connector ${name}`]: may("connector.stop") && "Stop",
    [`kcctl describe connector ${name}`]: "the Errors tab",
    [`kcctl logs ${name}`]: log,
    "kcctl logs": log,
    [`kcctl delete offsets ${name}`]: reset,
    [`kcctl reset offsets ${name}`]: reset,
    "kcctl reset offsets": reset,
    "kcctl patch offsets": may("offsets.alter") && "Offsets › Alter",
  };
}

export async function connectorView(root, { signal, name, hasLogin, lacksKafka }, tabId = "tasks") {
  const permissions = `permissions?connector=${encodeURIComponent(name)}`;
  const { actions } = await get(permissions);
  if (hasLogin) watchPermissions(signal, permissions, actions);
  const may = (wanted) => actions.includes(wanted);
  nameControls(signal, controlLabels(name, may));
  const tabs = TABS.filter(({ needsKafka }) => !(needsKafka && lacksKafka));
  const tab = tabs.find(({ id }) => id === tabId);
  if (!tab) throw new Error("There is no such page.");
  if (!may(tab.needs)) throw new Error(`Your roles do not allow ${tab.needs} for connector "${name}".`);
  const [status, controls, body] = [h("div.bar", { role: "status" }), h("div.bar"), h("div.stack")];
  const [reasons, backfills] = [h("div.notices"), new Backfills(name, may)];
  const link = ({ id }) => h("a", { href: linkTo(name, id), "aria-current": id === tabId && "page" }, words(id));
  const nav = h("nav.tabs", { "aria-label": "Connector" });
  const showTabs = (isCdc) => render(nav, tabs.filter(({ needs, isForCdc }) => may(needs) && (isCdc || !isForCdc)).map(link));
  showTabs(tab.isForCdc);
  // The poll below reports a connector that is gone or a control plane that is down.
  backfills.isNativeCdc().then((isCdc) => isCdc && showTabs(true), () => {});
  const parents = h("p", h("a", { href: "#/" }, lacksKafka ? "‹ Pipelines" : "‹ Cluster"));
  readPipelines().then((pipelines) => {
    const pipeline = pipelines.find((one) => connectorsOf(one).includes(name));
    if (pipeline) parents.append(" · ", h("a", { href: pipelineLink(pipeline.name) }, `Pipeline ${pipeline.name}`));
  });
  root.append(
    parents,
    h("div.bar.title", h("div.bar.grow", heading(name), status), controls),
    reasons,
    nav,
    body,
  );
  const onLoad = await tab.show(body, { signal, name, may, lacksKafka });
  poll(signal, async () => {
    const [load, health] = await Promise.all([
      get(path`connectors/${name}/load`).catch((error) => {
        if (error.status !== 404) throw error;
      }),
      getHealth(name),
      backfills.refresh().catch((error) => {
        if (error.status !== 404) throw error;
      }),
    ]);
    render(reasons, healthCard(health, (reason) => backfills.button(reason)), load && backfills.card(load));
    render(controls, load && buttons(load, may, backfills));
    if (!load) return render(status, badge("NOT_FOUND"));
    const total = (field) => sum(load.tasks, (task) => task.load?.[field]);
    record(name, { rate: total("out_per_second"), lag: load.committed_lag ?? total("lag"), errors: total("errors") });
    const skipping = load.tasks.filter(({ is_skipping }) => is_skipping).length;
    const failed = load.tasks.filter(({ state }) => state === "FAILED").length;
    render(
      status,
      badge(stateOfLoad(load, throttledCount(load) > 0)),
      health && verdictLabel(health),
      failed > 0 && h("span.badge.bad", `${failed} of ${load.tasks.length} tasks failed`),
      skipping > 0 && h("span.badge.bad", `${skipping} of ${load.tasks.length} tasks skip every record`),
    );
    await onLoad?.(load);
  });
}
