// Creates a connector, or changes the configuration of one.

import { get, path, send } from "./api.js";
import { catalogView, findEntry, loadCatalog } from "./catalog.js";
import { h } from "./dom.js";
import { changedKeys, editor } from "./editor.js";
import { announce } from "./feedback.js";
import { Guide } from "./guide.js";
import { reviewChanges } from "./review.js";
import { card, heading, linkTo, table } from "./widgets.js";

export async function createView(root, { signal, may }) {
  if (!may("connector.create")) throw new Error("Creating a connector needs the role editor.");
  const catalog = await loadCatalog();
  const choice = decodeURIComponent(location.hash.split("/")[2] ?? "");
  if (!choice) {
    root.append(h("p", h("a", { href: "#/" }, "‹ Cluster")), heading("New connector"), ...catalogView(catalog));
    return;
  }
  const entry = findEntry(catalog, choice);
  if (!entry && choice !== "json") throw new Error(`No connected worker has the connector ${choice}.`);
  const save = async (config) => {
    const created = JSON.parse(await send("POST", "connectors", { name: config.name, config }));
    announce(`Created ${created.name}.`);
    if (!signal.aborted) location.hash = linkTo(created.name);
    return true;
  };
  const config = { name: "", "connector.class": entry?.class ?? "", ...entry?.config };
  root.append(
    h("p", h("a", { href: "#/new" }, "‹ Catalog")),
    heading(entry ? `New connector: ${entry.title}` : "New connector"),
    h("p.muted", entry?.summary),
    editor({ config, guide: new Guide(catalog, true), startsAsJson: !entry, verb: "Create", save, signal }),
  );
}

export async function configurationTab(root, { signal, name, may, lacksKafka }) {
  const url = path`connectors/${name}/config`;
  const config = await get(url);
  if (!may("connector.configure")) {
    const columns = [
      { title: "Key", cell: (key) => h("code", key) },
      { title: "Value", cell: (key) => h("code", config[key]) },
    ];
    root.append(
      card(
        "Configuration",
        h("p.muted", "Only editors see all values and can change them."),
        lacksKafka && h("p.muted", "The settings of ", h("code", "towpath replicate"), " change only on its command line."),
        table("Configuration", columns, Object.keys(config), String),
      ),
    );
    return;
  }
  // A patch leaves alone the keys that somebody else has changed in the meantime.
  const save = async (edited, saved, isPassword) => {
    if (edited.name !== name) throw new Error(`A connector cannot be renamed. Set name back to "${name}".`);
    const patch = changedKeys(saved, edited).map((key) => [key, edited[key] ?? null]);
    if (patch.length) {
      const current = await get(url);
      const patched = { ...current, ...Object.fromEntries(patch) };
      for (const [key, value] of patch) if (value === null) delete patched[key];
      if (!(await reviewChanges(name, current, patched, isPassword))) return false;
      await send("PATCH", url, Object.fromEntries(patch));
    }
    announce(patch.length ? `Saved ${name}.` : "Nothing has changed.");
    return true;
  };
  const guide = new Guide(await loadCatalog().catch(() => []), false);
  root.append(editor({ config, guide, verb: "Save", load: () => get(url), save, signal }));
}
