// The keys of a configuration, each with its plugin's documentation.

import { h } from "./dom.js";
import { SECRET } from "./secrets.js";
import { button, empty } from "./widgets.js";

// A single-line input would drop the line breaks of these.
const MULTILINE = /(private|keystore)\.key$|certificate|query$|schema\.string$/;
const IMPORTANCE = ["HIGH", "MEDIUM", "LOW"];

export const isSecret = (key, definition) => definition?.type === "PASSWORD" || SECRET.test(key);
export const fieldId = (key) => `key-${encodeURIComponent(key)}`;

// Plugins write their documentation for a web page. It is still shown as text, without the common tags.
function documentation(definition) {
  const text = (definition?.documentation ?? "")
    .replace(/<\/?(b|i|em|a)\b[^>]*>/g, "")
    .replace(/<\/?(p|br|ul|li)\s*\/?>/g, " ");
  return text.split(/`+|<\/?code>/).map((part, index) => (index % 2 ? h("code", part) : part));
}

function pluginChoice({ oninput, ...attributes }, text, plugins) {
  const option = (value, label) => h("option", { value, selected: value === text, "data-key": value }, label);
  const label = (plugin) => plugin.class.replace(/(.*)\.(.*)/, "$2 ($1)");
  return h(
    "select",
    { ...attributes, onchange: oninput },
    !plugins.some((plugin) => plugin.class === text) && option(text, text || "Choose a plugin"),
    [...Map.groupBy(plugins, ({ type }) => type)].map(([type, group]) =>
      h(
        "optgroup",
        { label: `${type}s` },
        group.map((plugin) => option(plugin.class, label(plugin))),
      ),
    ),
  );
}

function control(key, attributes, text, { definition, value }) {
  const secret = isSecret(key, definition);
  if (MULTILINE.test(key) || text.includes("\n"))
    return h("textarea", { ...attributes, rows: 4, class: secret && "masked" }, text);
  if (secret) return h("input", { ...attributes, value: text, type: "password", autocomplete: "new-password" });
  const choices = definition?.type === "BOOLEAN" ? ["true", "false"] : (value?.recommended_values ?? []);
  const list = choices.length > 0 && `choices-${attributes.id}`;
  return [
    h("input", { ...attributes, value: text, list, autocomplete: "off" }),
    list &&
      h(
        "datalist",
        { id: list },
        choices.map((choice) => h("option", choice)),
      ),
  ];
}

/** `results` is the last validation, by key, and `warnings` are its warnings. `plugins` is given only for a new connector. */
export function field(key, { text, results, warnings, plugins, set, remove }) {
  const { definition, value } = results.get(key) ?? {};
  const errors = value?.errors ?? [];
  const id = fieldId(key);
  const attributes = {
    id,
    spellcheck: "false",
    autocapitalize: "off",
    readonly: key === "name" && !plugins,
    "aria-invalid": String(errors.length > 0),
    "aria-describedby": `about-${id}`,
    oninput: ({ target }) => set(target.value),
  };
  const facts = [
    definition?.type.toLowerCase(),
    definition?.required && "required",
    definition?.default_value && `default: ${definition.default_value}`,
  ];
  return h(
    "div.field",
    { "data-key": key },
    h(
      "div.bar",
      h("label", { for: id }, h("code", key)),
      h("small.muted.grow", facts.filter(Boolean).join(" · ")),
      !["name", "connector.class"].includes(key) &&
        button("Remove", remove, { class: "quiet", "aria-label": `Remove ${key}` }),
    ),
    key === "connector.class" && plugins
      ? pluginChoice(attributes, text ?? "", plugins)
      : control(key, attributes, text ?? "", { definition, value }),
    h(
      "div",
      { id: `about-${id}` },
      errors.map((error) => h("p.bad", error)),
      warnings.filter((warning) => warning.key === key).map(({ message }) => h("p.warn", message)),
      h("small.muted", documentation(definition)),
    ),
  );
}

/** The keys that are not `shown` yet and match `search`, the most important first. */
export function catalog(results, shown, search, add) {
  const matches = ({ name, documentation }) => `${name} ${documentation}`.toLowerCase().includes(search.toLowerCase());
  const rank = ({ name, importance }) =>
    IMPORTANCE.indexOf(importance) + (name.includes(search) ? 0 : IMPORTANCE.length);
  const definitions = [...results.values()]
    .map(({ definition }) => definition)
    .filter((definition) => definition && !shown.has(definition.name) && matches(definition))
    .sort((one, other) => rank(one) - rank(other));
  if (search && !results.has(search) && !shown.has(search))
    definitions.push({ name: search, documentation: "A key that the plugin does not describe." });
  if (!definitions.length) return empty(results.size ? "No more keys match." : "The plugin's keys appear here.");
  return h(
    "ul.catalog",
    definitions.map((definition) =>
      h(
        "li",
        { "data-key": definition.name },
        button(`+ ${definition.name}`, () => add(definition.name), {
          class: "quiet",
          "aria-label": `Add ${definition.name}`,
        }),
        h("p", h("small.muted", documentation(definition))),
      ),
    ),
  );
}
