// Small pieces that several views show.

import { h } from "./dom.js";
import { withCode } from "./messages.js";

const TONES = {
  RUNNING: "good",
  LIVE: "good",
  FAILED: "bad",
  SKIPPING: "bad",
  LOST: "bad",
  RUN_FAILED: "bad",
  MEMORY_PRESSURE: "bad",
  SCHEDULED: "info",
  LOADING: "info",
  DRAINED: "muted",
  PAUSED: "muted",
  STOPPED: "muted",
};
const COMPACT = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 3 });
const CLOCK = new Intl.DateTimeFormat("en", {
  month: "short",
  day: "numeric",
  hour: "2-digit",
  minute: "2-digit",
  second: "2-digit",
  hourCycle: "h23",
});

export const number = (value) => (value == null ? "–" : COMPACT.format(value));
/** @type {(count: number, noun: string) => string} */
export const plural = (count, noun) => `${count.toLocaleString("en")} ${noun}${count === 1 ? "" : "s"}`;
export const words = (constant) => constant[0].toUpperCase() + constant.slice(1).toLowerCase().replaceAll("_", " ");
export const time = (iso) => iso && h("time.muted", { datetime: iso, title: iso }, CLOCK.format(new Date(iso)));
export const badge = (state) => h("span.badge", { class: TONES[state] ?? "warn" }, words(state));
export const button = (label, onclick, more) =>
  h("button", { type: "button", "data-key": label, onclick, ...more }, label);
/** The period that the server's rates cover. */
export const RATE_PERIOD = "last\u00a010\u00a0s";
export const rateTitle = (title) => [title, h("small.detail", RATE_PERIOD)];
export const heading = (text) => h("h1", { tabindex: -1 }, text);
export const card = (title, ...content) => h("section.card", h("h2", title), content);
export const empty = (text) => h("p.empty.muted", withCode(text));
/** @param {{ key: string, message: string }} warning */
export const warningLine = ({ key, message }) => h("p.warn", h("code", key), ": ", withCode(message));
export const linkTo = (name, tab = "tasks") => `#/connectors/${encodeURIComponent(name)}/${tab}`;

/** A column is `{ title, cell(row), style }`. The style `extra` hides it on a phone. The first column names the row. */
export function table(label, columns, rows, keyOf) {
  const cells = (row) =>
    columns.map(({ cell, style }, index) =>
      h(index ? "td" : "th", { class: style, scope: !index && "row" }, cell(row)),
    );
  return h(
    "div.scroll",
    { role: "group", "aria-label": label, tabindex: 0 },
    h(
      "table",
      { "aria-label": label },
      h(
        "thead",
        h(
          "tr",
          columns.map(({ title, style }) => h("th", { scope: "col", class: style }, title)),
        ),
      ),
      h(
        "tbody",
        rows.map((row) => h("tr", { "data-key": keyOf(row) }, cells(row))),
      ),
    ),
  );
}
