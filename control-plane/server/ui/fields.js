// The keys of a configuration, each with its plugin's documentation.

import { h } from "./dom.js";
import { withCode } from "./messages.js";
import { SECRET } from "./secrets.js";
import { button } from "./widgets.js";

// A single-line input would drop the line breaks of these.
const MULTILINE = /(private|keystore)\.key$|certificate|query$|schema\.string$/;
// A config provider reference, such as ${env:PASSWORD}, names a secret but does not contain it.
const REFERENCE = /^\$\{[\w.-]+:[^{}]+\}$/;
// The keys of `Compute` that end with the name of a field, such as `password`, and hold its expression or type.
const FIELD_RULE = /^transforms\.[^.]+\.(set|schema)\.(key|value)\./;

export const isSecret = (key, definition) =>
  definition?.type === "PASSWORD" || (SECRET.test(key) && !FIELD_RULE.test(key));
export const fieldId = (key) => `key-${encodeURIComponent(key)}`;

// Plugins write their documentation for a web page. It is still shown as text, without the common tags.
export function documentation(definition) {
  const text = (definition?.documentation ?? "")
    .replace(/<\/?(b|i|em|a)\b[^>]*>/g, "")
    .replace(/<\/?(p|br|ul|li)\s*\/?>/g, " ");
  return text.split(/`+|<\/?code>/).map((part, index) => (index % 2 ? h("code", part) : part));
}

function control(key, attributes, text, { definition, value, suggestions }) {
  const secret = isSecret(key, definition);
  if (MULTILINE.test(key) || text.includes("\n"))
    return h("textarea", { ...attributes, rows: 4, class: secret && "masked" }, text);
  if (secret) {
    const type = REFERENCE.test(text) ? "text" : "password";
    return h("input", { ...attributes, value: text, type, autocomplete: "new-password" });
  }
  const choices = definition?.type === "BOOLEAN" ? ["true", "false"] : (suggestions ?? value?.recommended_values ?? []);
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

/** `results` is the last validation, by key, and `warnings` are its warnings. */
export function field(key, { text, results, isValidated, warnings, guide, placeholder, picker, set, remove }) {
  const { definition, value } = results.get(key) ?? {};
  // Errors about an earlier value, such as "missing", would be wrong for the text that is being typed.
  const errors = (isValidated && value?.errors) || [];
  const isInvalid = errors.length > 0 && guide.showsErrors(key);
  const id = fieldId(key);
  const attributes = {
    id,
    spellcheck: "false",
    autocapitalize: "off",
    placeholder,
    readonly: key === "name" && !guide.isNew,
    "aria-invalid": String(isInvalid),
    "aria-describedby": `about-${id}`,
    oninput: ({ target }) => set(target.value),
  };
  const suggestions = picker ? [] : guide.suggestions(key, text ?? "");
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
    control(key, attributes, text ?? "", { definition, value, suggestions }),
    picker,
    h(
      "div",
      { id: `about-${id}` },
      isInvalid && errors.map((error) => h("p.bad", withCode(error))),
      // The server's warning about a name repeats the form's error.
      !(key === "name" && isInvalid) &&
        warnings.filter((warning) => warning.key === key).map(({ message }) => h("p.warn", withCode(message))),
      h("small.muted", documentation(definition)),
    ),
  );
}
