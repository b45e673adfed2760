// Formats the server's messages. They quote keys, flags and kcctl commands in backticks.

import { h } from "./dom.js";

/** A part in backticks. An SQL statement can contain further ones, which quote MySQL's identifiers. */
const CODE = /`([A-Z]+ (?:[^`]|(?<=[ .,@(])`[^`]+`)+|[^`]+)`/;
const SQL_VERB = /\b(ALTER|ANALYZE|CREATE|DELETE|DROP|GRANT|INSERT|OPTIMIZE|RENAME|REVOKE|SELECT|TRUNCATE|UPDATE) /;
/** A flag with one value, which may be quoted for a shell. */
const FLAG_WITH_VALUE = /^(--[\w-]+) (?:'([^']*)'|(\S+))$/;

/** @type {Map<string, string>} */
let controls = new Map();

/**
 * Makes messages name the current view's fields and buttons, instead of the flags and commands that do the same.
 * @param {AbortSignal} signal Aborts when the user leaves the view.
 * @param {Record<string, string | false>} labels The label for each flag or command, unless the view lacks the control.
 */
export function nameControls(signal, labels) {
  if (signal.aborted) return;
  controls = new Map(Object.entries(labels).flatMap(([quoted, label]) => (label ? [[quoted, label]] : [])));
  signal.addEventListener("abort", forgetControls);
}

const forgetControls = () => controls.clear();

/** @param {string} quoted */
function quotedPart(quoted) {
  const label = controls.get(quoted);
  if (label) return h("strong", label);

  const [, flag = "", inQuotes, plain] = FLAG_WITH_VALUE.exec(quoted) ?? [];
  const field = controls.get(flag);
  return field ? h("span", h("code", inQuotes ?? plain), " in ", h("strong", field)) : h("code", quoted);
}

/**
 * Shows the parts in backticks as code, or as the view's controls. The text stays as it is if one of those backticks
 * could belong to SQL.
 * @param {string} text
 */
export function withCode(text) {
  const parts = text.split(CODE);
  const prose = parts.filter((_, index) => index % 2 === 0).join("");
  if (SQL_VERB.test(prose) || prose.includes("`") || /``./.test(text)) return [text];
  return parts.map((part, index) => (index % 2 ? quotedPart(part) : part));
}
