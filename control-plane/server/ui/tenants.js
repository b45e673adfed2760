// The tenants view: each tenant's quotas with their usage, and its allowlists.

import { get } from "./api.js";
import { h, render } from "./dom.js";
import { poll } from "./feedback.js";
import { bytes, gauge } from "./gauge.js";
import { empty, heading, number } from "./widgets.js";

/** @import { ViewContext } from "./overview.js" */

/**
 * @typedef {object} Tenant
 * @property {string} name
 * @property {string[]} connectors The patterns of its connectors' names.
 * @property {Record<"connectors" | "tasks" | "record_rate" | "byte_rate", number | null>} quotas
 * @property {Record<"connectors" | "tasks", number>} usage
 * @property {Record<string, string[]> | null} allow
 */

/** @typedef {{ name: string, rate: number | null }} ConnectorRate */

const ALLOWLISTS = {
  topics: "Topics",
  read_only_topics: "Read-only topics",
  groups: "Other consumer groups",
  classes: "Native classes",
  java_classes: "Java classes",
  secrets: "Secrets",
  files: "Files",
  hosts: "Hosts",
  client_overrides: "Client overrides",
  identities: "Cloud identities",
};

const NEARLY_FULL = 0.9;

/**
 * Whether a name matches a pattern in which `*` matches any text.
 * @param {string} name
 * @param {string} pattern
 */
function matchesPattern(name, pattern) {
  const literals = pattern.split("*").map((literal) => literal.replace(/[\\^$.+?()[\]{}|]/g, "\\$&"));
  return new RegExp(`^${literals.join(".*")}$`, "s").test(name);
}

/**
 * @param {number} used
 * @param {number | null} quota
 * @param {(value: number) => string} format
 */
function usageGauge(used, quota, format) {
  const figure = h("strong", format(used));
  if (quota == null) return gauge([figure, h("span.muted", ", no quota")], null);
  const share = quota ? used / quota : 1;
  return gauge([figure, h("span.muted", ` of ${format(quota)}`)], share, share >= NEARLY_FULL && "warn");
}

/** @param {string[]} entries */
const tags = (entries) => entries.map((entry) => h("code.tag", entry));

/**
 * @param {string} title
 * @param {unknown} content
 */
const definition = (title, content) => h("div", h("dt.muted", title), h("dd", content));

/** @param {Tenant["allow"]} allow */
function allowlists(allow) {
  if (!allow) return h("p.muted", "No allowlists: only the quotas apply to this tenant.");
  const lists = Object.entries(ALLOWLISTS).map(([key, title]) =>
    definition(title, h("div.tags", allow[key]?.length ? tags(allow[key]) : h("span.muted", "None"))),
  );
  return [h("h3.allowed", "Allowlists"), h("dl.allowlists", lists)];
}

/**
 * @param {Tenant} tenant
 * @param {ConnectorRate[]} connectors
 */
function tenantCard({ name, connectors: patterns, quotas, usage, allow }, connectors) {
  const own = connectors.filter((connector) => patterns.some((pattern) => matchesPattern(connector.name, pattern)));
  const rate = own.reduce((total, connector) => total + (connector.rate ?? 0), 0);
  const byteQuota = quotas.byte_rate == null ? "No quota" : `At most ${bytes(quotas.byte_rate)}`;
  return h(
    "section.card",
    { "data-key": name, "aria-label": `Tenant ${name}` },
    h("div.bar", h("h2", name), tags(patterns)),
    h(
      "dl.quotas",
      { "aria-label": "Quotas" },
      definition("Connectors", usageGauge(usage.connectors, quotas.connectors, String)),
      definition("Tasks (sum of tasks.max)", usageGauge(usage.tasks, quotas.tasks, String)),
      definition("Records per second", usageGauge(rate, quotas.record_rate, number)),
      definition("Bytes per second", h("span.muted", byteQuota)),
    ),
    allowlists(allow),
  );
}

/**
 * @param {HTMLElement} root
 * @param {ViewContext} context
 */
export function tenantsView(root, { signal, may }) {
  const list = h("div.stack", empty("Loading…"));
  const none = may("cluster.read")
    ? "No tenants. Define them in the access file to give each team's connectors quotas and allowlists."
    : "Your roles cover no tenant.";
  root.append(heading("Tenants"), list);
  poll(signal, async () => {
    /** @type {{ tenants: Tenant[] }} */
    const { tenants } = await get("tenants");
    if (!tenants.length) return render(list, h("section.card", empty(none)));
    const { connectors } = await get("overview");
    render(
      list,
      tenants.map((tenant) => tenantCard(tenant, connectors)),
    );
  });
}
