// Shows the key, value and headers of a dead letter as they are stored.

import { h } from "./dom.js";
import { withCode } from "./messages.js";

function textOf(content) {
  if (!content) return "null";
  return `${content.format === "base64" ? "base64:" : ""}${content.text}${content.is_cut ? "… (cut)" : ""}`;
}

export const part = (label, content) => h("pre", h("span.muted", `${label} `), textOf(content));

export const contents = ({ key, value, headers, problems }) => [
  key && part("key", key),
  part("value", value),
  problems.map((problem) => h("p.warn", withCode(problem))),
  headers.length > 0 &&
    h(
      "details",
      h("summary", "Headers"),
      headers.map((header) => part(header.name, header.value)),
    ),
];
