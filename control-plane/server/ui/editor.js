// Edits a configuration as a form or as JSON, and has a worker validate it while the user types.

import { isTransient, parseExactly, path, send } from "./api.js";
import { h, render } from "./dom.js";
import { POLL_MS, action, poll } from "./feedback.js";
import { field, fieldId, isSecret } from "./fields.js";
import { groupKeys, moreKeys } from "./groups.js";
import { withCode } from "./messages.js";
import { Preview } from "./preview.js";
import { tablePicker } from "./table-picker.js";
import { button, card, warningLine } from "./widgets.js";

const TYPING_PAUSE_MS = 500;
const HIDDEN = "[hidden]";
const ADDRESS = /url|uri\b|host|server|endpoint|user/i;

export const changedKeys = (one, other) => Object.keys({ ...one, ...other }).filter((key) => one[key] !== other[key]);

const isObject = (value) => value != null && Object.getPrototypeOf(value) === Object.prototype;

/** Reads a flat configuration, or `{ name, config }` as `POST /connectors` takes it. */
function fromJson(text) {
  let parsed = parseExactly(text);
  if (!isObject(parsed)) throw new Error("The configuration must be a JSON object.");
  if (isObject(parsed.config)) {
    const { name = "", config, ...rest } = parsed;
    if (Object.keys(rest).length)
      throw new Error(`Only name and config are taken here. Remove ${Object.keys(rest).join(", ")}.`);
    if (name && config.name && name !== config.name) throw new Error("The two names differ. Remove one.");
    parsed = { name, ...config };
  }
  const entries = Object.entries(parsed).map(([key, value]) => {
    if (isObject(value) || Array.isArray(value)) throw new Error(`The value of ${key} must be a string.`);
    return [key, value === null || typeof value === "string" ? value : JSON.stringify(value)];
  });
  return Object.fromEntries(entries);
}

class Editor {
  root = h("div.stack");
  /** From the last validation, by key: `{ definition, value }`. */
  results = new Map();
  /** From the last validation: `{ key, message }` for each setting that is not honored. */
  warnings = [];
  /** Why the configuration could not be validated. */
  problem = null;
  /** The text while it is edited as JSON, and what is wrong with it. */
  json = null;
  jsonProblem = null;
  search = "";
  isValidating = false;
  /** The keys that someone else has changed since the form was opened or saved. */
  changedByOthers = new Set();
  /** Counts the starts and ends of saves, so that it is odd during one. */
  saveSteps = 0;

  constructor(options) {
    this.options = options;
    this.guide = options.guide;
    this.preview = new Preview(this.guide, () => this.draw());
    if (options.startsAsJson) this.json = "";
    // Never changed in place, so identity tells whether a result is still current.
    this.config = this.saved = options.config;
    // Fields stay in the order in which they appeared, so that none moves while it is being filled in.
    this.dropUnsetKeys();
    this.guide.loadNames().then(() => this.draw());
    // Deferred, because a redraw that removes the focused element also causes this event.
    this.root.addEventListener("focusout", () => queueMicrotask(() => document.hasFocus() && this.validate()));
    this.validate();
    if (options.load) poll(options.signal, () => this.reload());
  }

  /** Takes over the stored values of the keys that the user has not edited. */
  async reload() {
    const { saveSteps } = this;
    const stored = await this.options.load();
    // A response that overlaps a save may be outdated, and half-typed JSON cannot be merged.
    if (saveSteps % 2 || saveSteps !== this.saveSteps || this.jsonProblem) return;
    const changed = changedKeys(this.saved, stored);
    if (!changed.length) return;

    const edited = new Set(changedKeys(this.saved, this.config));
    const taken = changed.filter((key) => !edited.has(key));
    const config = { ...this.config };
    for (const key of taken) {
      if (key in stored) {
        config[key] = stored[key];
        this.keys.add(key);
      } else delete config[key];
    }
    // The server masks a secret that was just saved, and omits a null.
    const isOwn = (key) => stored[key] === HIDDEN || (this.saved[key] === null && !(key in stored));
    for (const key of changed.filter((key) => !isOwn(key))) this.changedByOthers.add(key);
    this.saved = stored;
    this.config = config;
    if (this.json !== null) this.json = JSON.stringify(config, null, 2);
    this.draw();

    // A control that the user has typed in ignores the rendered value.
    const controls = taken.map((key) => [document.getElementById(fieldId(key)), config[key] ?? ""]);
    controls.push([this.root.querySelector("[aria-label='Configuration as JSON']"), this.json]);
    for (const [control, text] of controls) if (control) control.value = text;
    if (!this.isHeld) this.validate();
  }

  edit(config) {
    // A plugin may log in to validate. It must not try half a password, or send a whole one to half an address.
    const isLogin = (key) => ADDRESS.test(key) || isSecret(key, this.results.get(key)?.definition);
    this.isHeld ||= changedKeys(this.config, config).some(isLogin);
    for (const key of changedKeys(this.config, config)) this.guide.touched.add(key);
    this.config = config;
    clearTimeout(this.timer);
    if (!this.isHeld) this.timer = setTimeout(() => this.validate(), TYPING_PAUSE_MS);
    this.draw();
  }

  editJson(text) {
    [this.json, this.jsonProblem] = [text, null];
    try {
      const config = fromJson(text);
      this.guide.showsAllErrors = true;
      this.edit(config);
    } catch (error) {
      this.jsonProblem = error.message;
      this.draw();
    }
  }

  remove(key) {
    const { [key]: _, ...rest } = this.config;
    this.keys.delete(key);
    this.guide.touched.add(key);
    this.config = rest;
    this.validate();
    this.root.querySelector("[type=search]").focus({ preventScroll: true });
  }

  add(key) {
    this.keys.add(key);
    this.draw();
    document.getElementById(fieldId(key)).focus();
  }

  async validate() {
    const { config } = this;
    const plugin = config["connector.class"];
    this.isHeld = false;
    this.draw();
    if (!plugin || this.isValidating || config === this.validated || this.options.signal.aborted) return;
    this.isValidating = true;
    try {
      const url = path`connector-plugins/${plugin}/config/validate?warnings=true`;
      const [answer, nameError] = await Promise.all([send("PUT", url, config), this.guide.checkName(config.name)]);
      const { configs, warnings = [] } = JSON.parse(answer);
      // The server validates a name in the same way for a new connector and for an update.
      const name = configs.find(({ value }) => value?.name === "name")?.value;
      if (nameError) name?.errors.push(nameError);
      this.warnings = warnings.filter(({ kind }) => kind !== "WORKER");
      const described = [...this.results.keys()];
      this.results = new Map(configs.map((result) => [(result.definition ?? result.value).name, result]));
      // Remove the empty fields of keys that no longer exist, such as those of a half-typed transform alias.
      for (const key of described) if (!this.results.has(key) && !(key in this.config)) this.keys.delete(key);
      if (plugin !== this.validated?.["connector.class"]) this.dropUnsetKeys(this.validated ? [] : this.keys);
      this.problem = null;
    } catch (error) {
      this.problem = error.message;
      if (isTransient(error)) setTimeout(() => this.retry(config), POLL_MS);
    }
    [this.isValidating, this.validated] = [false, config];
    for (const [key] of this.errors()) if (this.guide.needsField(key)) this.keys.add(key);
    if (this.isHeld) this.draw();
    else this.validate();
  }

  /** Validates again after an outage, unless the user has edited the configuration meanwhile. */
  retry(config) {
    if (config !== this.config || this.isHeld) return;
    // A copy differs from `validated`, and so counts as not validated.
    this.config = { ...config };
    this.validate();
  }

  dropUnsetKeys(kept = []) {
    const first = this.guide.isNew ? this.essentials() : ["name", "connector.class"];
    this.keys = new Set([...first, ...Object.keys(this.config), ...kept]);
  }

  essentials() {
    return this.guide.essentials(this.config["connector.class"], this.results);
  }

  errors() {
    return [...this.results].flatMap(([key, { value }]) => (value?.errors ?? []).map((error) => [key, error]));
  }

  switchFormat() {
    this.json = this.json === null ? JSON.stringify(this.config, null, 2) : null;
    this.dropUnsetKeys();
    for (const [key] of this.errors()) this.keys.add(key);
    this.draw();
  }

  async save() {
    const { config } = this;
    this.guide.showsAllErrors = true;
    this.draw();
    const isPassword = (key) => isSecret(key, this.results.get(key)?.definition);
    this.saveSteps += 1;
    try {
      if (await this.options.save(config, this.saved, isPassword)) {
        this.saved = config;
        this.changedByOthers.clear();
      }
    } finally {
      this.saveSteps += 1;
    }
    this.draw();
  }

  verdict() {
    if (this.jsonProblem) return h("span.bad", this.jsonProblem);
    if (!this.config["connector.class"]) return "Enter connector.class, or paste a configuration as JSON.";
    if (this.guide.isPristine && !this.problem) return "Fill in the essentials. They are checked as you type.";
    if (this.config !== this.validated) return this.isHeld ? "Checked when you leave the field." : "Checking…";
    if (this.problem) return h("span.bad", withCode(this.problem));
    const keys = new Set(this.errors().map(([key]) => key));
    const warned = new Set(this.warnings.map(({ key }) => key));
    if (!keys.size && warned.size) return h("span.warn", `No errors, but check ${[...warned].join(", ")}.`);
    const shown = [...keys].filter((key) => this.guide.showsErrors(key));
    if (keys.size) return shown.length ? h("span.bad", `Needs fixing: ${shown.join(", ")}`) : this.nextStep();
    const unfilled = this.guide.unfilled(this.config).filter((key) => this.keys.has(key));
    return [h("span.good", "The configuration is valid."), unfilled.length > 0 && ` Not set: ${unfilled.join(", ")}.`];
  }

  concurrentChanges() {
    const keys = [...this.changedByOthers];
    const overwritten = keys.filter((key) => this.config[key] !== this.saved[key]);
    const shown = keys.filter((key) => !overwritten.includes(key));
    return h(
      "div",
      { role: "status", "data-key": "concurrent", hidden: !keys.length },
      shown.length > 0 && h("p.card.warn", `Someone else has changed ${shown.join(", ")}. The form shows the new values.`),
      overwritten.length > 0 &&
        h("p.card.warn", `Someone else has changed ${overwritten.join(", ")}. Saving overwrites that with your edit.`),
    );
  }

  nextStep() {
    const [[key, error]] = this.errors();
    return h("span.muted", "Next: ", h("code", key), ". ", withCode(error));
  }

  form() {
    const essentials = this.essentials();
    const fieldFor = (key) =>
      field(key, {
        text: Object.hasOwn(this.config, key) ? this.config[key] : null,
        results: this.results,
        isValidated: this.config[key] === this.validated?.[key],
        warnings: this.warnings,
        guide: this.guide,
        placeholder: this.guide.placeholder(this.config["connector.class"], key),
        picker: tablePicker(key, this),
        set: (text) => this.edit({ ...this.config, [key]: text }),
        remove: () => this.remove(key),
      });
    // Headings and fields are siblings, so that a field keeps its focus when a validation assigns its group.
    const fields = groupKeys([...this.keys], this.results, essentials).map(([title, keys]) => [
      h("h3", { "data-key": title }, title),
      keys.map(fieldFor),
    ]);
    const listed = { results: this.results, shown: this.keys, essentials, search: this.search.trim() };
    const oninput = ({ target }) => {
      this.search = target.value;
      this.draw();
    };
    return h(
      "div.editor",
      card("Configuration", fields, this.warnings.filter(({ key }) => !this.keys.has(key)).map(warningLine)),
      card(
        "More keys",
        h("input", {
          type: "search",
          "aria-label": "Find or name a key",
          placeholder: "Find or name a key",
          autocapitalize: "off",
          value: this.search,
          oninput,
        }),
        moreKeys(listed, (key) => this.add(key)),
      ),
    );
  }

  text() {
    return card(
      "Configuration",
      h(
        "textarea.document",
        {
          "aria-label": "Configuration as JSON",
          spellcheck: "false",
          oninput: ({ target }) => this.editJson(target.value),
        },
        this.json,
      ),
      this.errors()
        .filter(([key]) => this.guide.showsErrors(key))
        .map(([key, error]) => h("p.bad", h("code", key), ": ", withCode(error))),
      this.warnings.map(warningLine),
    );
  }

  draw() {
    const [isForm, disabled] = [this.json === null, this.jsonProblem !== null];
    this.root.toggleAttribute("data-unsaved", disabled || changedKeys(this.saved, this.config).length > 0);
    render(
      this.root,
      this.concurrentChanges(),
      isForm ? this.form() : this.text(),
      this.preview.view(this.config),
      h(
        "footer.card.bar",
        h("p.grow", { role: "status" }, this.verdict()),
        button(isForm ? "Edit as JSON" : "Edit as a form", () => this.switchFormat(), {
          "data-key": "format",
          disabled,
        }),
        button(
          this.options.verb,
          action(() => this.save()),
          { class: "primary", disabled },
        ),
      ),
    );
  }
}

/**
 * Options: `config`, `verb`, `signal`, `guide`, `startsAsJson`; `load()`, which resolves to the stored configuration
 * of an existing connector; and `save(edited, saved, isPassword)`, which resolves to `false` if the user cancels.
 */
export const editor = (options) => new Editor(options).root;
