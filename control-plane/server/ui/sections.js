// The navigation bar in the header.

import { h, render } from "./dom.js";

const SECTIONS = [
  { id: "", title: "Cluster", needs: "connector.list", needsKafka: true },
  { id: "pipelines", title: "Pipelines", needs: "pipeline.list", subviews: ["new-pipeline"] },
  { id: "topology", title: "Topology", needs: "connector.list", needsKafka: true },
  { id: "workers", title: "Workers", needs: "cluster.read", needsKafka: true },
  { id: "events", title: "Cluster events", needs: "cluster.read" },
  { id: "tenants", title: "Tenants", needs: "tenants.read" },
  { id: "loggers", title: "Log levels", needs: "logger.read" },
];

/**
 * Shows the sections that the user's roles allow. Other views, such as a connector's, belong to the first.
 * @param {string | undefined} section The first segment of the address.
 * @param {(action: string) => boolean} may
 * @param {boolean} [lacksKafka] Whether the server runs only pipelines, on one machine.
 */
export function showSections(section, may, lacksKafka) {
  const sections = SECTIONS.filter(({ needsKafka }) => !(needsKafka && lacksKafka));
  const current = sections.find(({ id, subviews }) => id === section || subviews?.includes(section ?? "")) ?? sections[0];
  const links = sections.filter(({ needs }) => may(needs)).map(({ id, title }) =>
    h("a", { href: `#/${id}`, "data-key": id, "aria-current": id === current.id && "page" }, title),
  );
  render(document.getElementById("sections"), links);
}
