// Turns a choice of tables into the globs that a pipeline takes.

import { schemaOf } from "./table-list.js";

/** @import { Plan } from "./pipeline-findings.js" */

/**
 * Returns a glob for only this name. The server trims a list, and a text field drops line breaks, so `?` stands for
 * the characters that would be lost.
 * @param {string} name
 */
export const escapeGlob = (name) => name.replace(/[\\*?,]|^\s/g, "\\$&").replace(/[\r\n]|\s$/g, "?");

/**
 * Returns a field's comma-separated globs as a request's list.
 * @param {HTMLInputElement} field
 */
export const globsIn = ({ value }) => (value.trim() ? [value] : []);

/**
 * Expresses the selection as whole schemas with exclusions, which also matches future tables.
 * @param {string[]} all
 * @param {Set<string>} selected
 */
export function bySchema(all, selected) {
  const schemas = new Set([...selected].map(schemaOf));
  return {
    included: [...schemas].map((schema) => `${escapeGlob(schema)}.*`),
    excluded: all.filter((name) => schemas.has(schemaOf(name)) && !selected.has(name)).map(escapeGlob),
  };
}

/**
 * Returns a plan that selects every schema, or else only the default one. A MySQL source cannot select all
 * databases if its target is one of them.
 * @param {(globs: string[]) => Promise<Plan>} check
 */
export async function widestPlan(check) {
  const plan = await check(["*.*"]);
  return plan.findings.some(({ code }) => code === "invalid-request") ? check(["*"]) : plan;
}
