// The History tab: what each revision of a connector's configuration changed, and rollback.

import { get, path, send } from "./api.js";
import { configChanges, configDiff } from "./diff.js";
import { h, render } from "./dom.js";
import { action, announce, poll } from "./feedback.js";
import { formDialog, statusOf } from "./form-dialog.js";
import { button, card, plural, time } from "./widgets.js";

/** @import { Config } from "./diff.js" */
/** @import { May } from "./limits.js" */

/**
 * @typedef {object} Revision An entry of `GET /connectors/{name}/history`.
 * @property {number} revision
 * @property {string | null} time
 * @property {{ user?: string | null, address?: string | null, client?: string | null } | null} by
 * @property {Config} config
 */

/** @typedef {(key: string) => boolean} IsPassword */

// A rollback keeps the current value of this key, because with an earlier one `kcctl apply --prune` would delete the
// connector.
const SOURCE_KEY = "kcctl.source";

/**
 * Resolves to the keys that the revisions' plugins declare as passwords, or to `null` if a plugin cannot be described.
 * @param {Revision[]} revisions
 * @param {Map<string, string[] | null>} cache The password keys by class, or `null` for a class that is not installed.
 */
async function passwordKeys(revisions, cache) {
  const classes = [...new Set(revisions.map(({ config }) => config["connector.class"]?.trim() ?? ""))];
  for (const plugin of classes.filter((plugin) => !cache.has(plugin))) {
    try {
      /** @type {{ name: string, type: string }[]} */
      const keys = await get(path`connector-plugins/${plugin}/config`);
      const passwords = keys.filter(({ type }) => type === "PASSWORD").map(({ name }) => name);
      cache.set(plugin, passwords);
    } catch (error) {
      // Any other error may be transient, so the next poll asks again.
      if (statusOf(error) === 404) cache.set(plugin, null);
    }
  }
  const declared = classes.map((plugin) => cache.get(plugin));
  return declared.every(Boolean) ? new Set(declared.flat()) : null;
}

/** @param {Config} config */
const withoutSource = (config) => Object.fromEntries(Object.entries(config).filter(([key]) => key !== SOURCE_KEY));

/**
 * @param {string} name
 * @param {Revision} wanted
 * @param {IsPassword} isPassword
 */
async function rollBack(name, { revision, config }, isPassword) {
  const url = path`connectors/${name}/config`;
  const [current, restored] = [withoutSource(await get(url)), withoutSource(config)];
  const replaced = Object.keys(restored).filter((key) => restored[key] === "[hidden]");
  // A URL is hidden with its password, so its other parts may differ too.
  const unknown = replaced.find((key) => !isPassword(key));
  if (unknown) {
    throw new Error(`The ${unknown} of revision ${revision} had a password that was replaced. Edit the configuration.`);
  }
  for (const key of replaced) {
    if (key in current) restored[key] = current[key];
    else delete restored[key];
  }
  const kept = replaced.length ? `Replaced passwords are not rolled back: ${replaced.join(", ")}.` : "";

  const changes = configChanges(current, restored);
  if (!changes.length) return announce(kept || `${name} already has the configuration of revision ${revision}.`);
  const content = [
    configDiff(current, restored, isPassword),
    kept && h("p.warn", kept),
    "java.host" in current &&
      !("java.host" in restored) &&
      h("p.warn", "Without ", h("code", "java.host"), ", the native or Java implementation is selected again."),
    h("p.muted", "The result is validated and becomes a new revision. Offsets do not change."),
  ];
  formDialog(`Roll back to revision ${revision}?`, content, "Roll back", async () => {
    // A full update could recreate a deleted connector, or undo a concurrent change to other keys.
    await send("PATCH", url, Object.fromEntries(changes.map(({ key, after }) => [key, after ?? null])));
    announce(`Rolled back ${name} to revision ${revision}.`);
  });
}

/**
 * @param {Revision[]} revisions
 * @param {number} index
 * @param {unknown} control The revision's button or badge.
 * @param {IsPassword} isPassword
 */
function revisionItem(revisions, index, control, isPassword) {
  const kept = revisions[index];
  const previous = revisions[index - 1];
  // Revision numbers count all changes in the cluster, so they identify a configuration but do not show its place.
  const age = revisions.length - 1 - index;
  const title = h("strong", age ? `${plural(age, "change")} ago` : "Latest change");
  const by = kept.by?.user ?? kept.by?.address ?? kept.by?.client;
  const diff = configDiff(previous?.config ?? {}, kept.config, isPassword);
  return h(
    "li",
    { "data-key": kept.revision },
    time(kept.time) ?? h("span.muted", "Time unknown"),
    h(
      "div",
      h("div.bar", h("p.grow", title, h("span.muted", by && ` by ${by}`, ` · cluster revision ${kept.revision}`)), control),
      previous ? diff : h("details", h("summary", "The oldest configuration that is kept"), diff),
    ),
  );
}

/**
 * @param {HTMLElement} root
 * @param {{ signal: AbortSignal, name: string, may: May }} context
 */
export function historyTab(root, { signal, name, may }) {
  const cache = new Map();
  poll(signal, async () => {
    /** @type {Revision[]} */
    const revisions = await get(path`connectors/${name}/history`);
    const passwords = await passwordKeys(revisions, cache);
    /** @type {IsPassword} */
    const isPassword = (key) => passwords?.has(key) ?? true;
    /** @param {Revision} kept */
    const control = (kept) => {
      if (kept === revisions.at(-1)) return h("span.badge.good", "Current");
      const start = action(() => rollBack(name, kept, isPassword));
      const label = `Roll back to revision ${kept.revision}`;
      // Above a revision's diff, a plain "Roll back" would read as undoing that diff.
      return may("connector.configure") && button("Roll back to this", start, { "aria-label": label });
    };
    const items = revisions.map((kept, index) => revisionItem(revisions, index, control(kept), isPassword));
    render(
      root,
      card(
        "History",
        passwords
          ? h("p.muted", "Each revision is compared with the one before it. Secrets are hidden.")
          : h("p.warn", "All values are hidden, because no worker can say which of the plugin's keys are passwords."),
        h("ol.timeline", items.toReversed()),
      ),
    );
  });
}
