// Starts the page, and shows the view that the address names.

import { get, isTransient } from "./api.js";
import { clearSelection } from "./bulk.js";
import { clusterView } from "./cluster.js";
import { h } from "./dom.js";
import { eventsView } from "./events.js";
import { POLL_MS } from "./feedback.js";
import { logIn } from "./login.js";
import { withCode } from "./messages.js";
import { watchPermissions } from "./permissions.js";
import { showSections } from "./sections.js";
import { heading } from "./widgets.js";

const main = document.querySelector("main");
const session = await logIn();
let shown;

async function open(root, context) {
  const [, section, name, tab] = location.hash.split("/").map(decodeURIComponent);
  showSections(section, context.may, context.lacksKafka);
  if (!section && context.lacksKafka) return (await import("./pipelines.js")).pipelinesView(root, context);
  if (!section) return clusterView(root, context);
  if (section === "pipelines" && name) return (await import("./pipeline.js")).pipelineView(root, context, name);
  if (section === "pipelines") return (await import("./pipelines.js")).pipelinesView(root, context);
  if (section === "new-pipeline") return (await import("./pipeline-form.js")).newPipelineView(root, context);
  if (section === "topology") return (await import("./topology.js")).topologyView(root, context, name);
  if (section === "workers") return (await import("./workers.js")).workersView(root, context);
  if (section === "events") return eventsView(root, context);
  if (section === "tenants") return (await import("./tenants.js")).tenantsView(root, context);
  if (section === "new") return (await import("./configure.js")).createView(root, context);
  if (section === "loggers") return (await import("./loggers.js")).loggersView(root, context);
  if (section === "connectors" && name)
    return (await import("./connector.js")).connectorView(root, { ...context, name }, tab);
  throw new Error("There is no such page.");
}

async function navigate() {
  if (hasUnsavedChanges() && !confirm("Discard your unsaved changes?")) {
    history.pushState(null, "", shown.url);
    return;
  }
  const wasOnTab = document.activeElement.closest(".tabs");
  shown?.controller.abort();
  shown = { controller: new AbortController(), url: location.href };
  const { signal } = shown.controller;
  const root = h("div.stack");
  main.replaceChildren(root);
  const { actions, user } = session;
  // Without logins, everyone may do everything.
  if (user) watchPermissions(signal, "permissions", actions);
  try {
    const may = (action) => actions.includes(action);
    await open(root, { signal, may, hasLogin: Boolean(user), lacksKafka: session.lacks_kafka });
  } catch (error) {
    root.replaceChildren(
      heading("Cannot show this page"),
      h("p", withCode(error.message)),
      h("a", { href: "#/" }, "Back to the cluster"),
    );
    if (isTransient(error)) setTimeout(() => signal.aborted || navigate(), POLL_MS);
  }
  if (signal.aborted) return;
  const title = root.querySelector("h1");
  document.title = `${title.textContent} · Towpath`;
  ((wasOnTab && root.querySelector("[aria-current]")) || title).focus();
}

function hasUnsavedChanges() {
  return main.querySelector("[data-unsaved]") !== null;
}

addEventListener("beforeunload", (event) => {
  if (hasUnsavedChanges()) event.preventDefault();
});
addEventListener("hashchange", navigate);
// A view was built for one user's roles. The same user keeps it, with whatever they have typed.
addEventListener("userchange", () => {
  clearSelection();
  main.replaceChildren();
  navigate();
});
// The view waits until unsaved changes are saved or undone. Meanwhile, the server rejects what is no longer allowed.
addEventListener("rolechange", async () => {
  const view = shown;
  Object.assign(session, await get("permissions").catch(() => ({})));
  if (view === shown && !hasUnsavedChanges()) navigate();
});
navigate();
