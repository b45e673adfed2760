// What happened, newest first.

import { get, path } from "./api.js";
import { h, render } from "./dom.js";
import { poll } from "./feedback.js";
import { withCode } from "./messages.js";
import { button, card, empty, heading, linkTo, time, words } from "./widgets.js";

const PAGE_EVENTS = 100;

const isProblem = ({ kind }) => /FAILED|LOST|LOSS_DETECTED|TIMED_OUT|MISSED|DIFFERENT/.test(kind);
const FILTERS = {
  All: () => true,
  Problems: isProblem,
  Workers: ({ kind }) => kind.startsWith("WORKER_"),
  "By users": ({ by }) => Boolean(by),
};

function details({ tasks, worker, from_worker, by, times }) {
  const parts = [
    tasks.length && `${tasks.length > 1 ? "tasks" : "task"} ${tasks.join(", ")}`,
    from_worker ? `from ${from_worker} to ${worker}` : worker,
    by && `by ${by.user ?? by.address ?? by.client}`,
    times > 1 && `${times} times`,
  ];
  return parts.filter(Boolean).join(" · ");
}

const changeList = (changes) =>
  changes.map(({ key, before, after }) =>
    h("p", h("code", `${key}: ${before ?? "(not set)"} → ${after ?? "(not set)"}`)),
  );

export function eventList(events, { withNames } = {}) {
  if (!events.length) return empty("No events yet.");
  const item = (event) =>
    h(
      "li",
      { "data-key": event.number },
      time(event.time),
      h(
        "div",
        h("strong", { class: isProblem(event) && "bad" }, words(event.kind)),
        " ",
        withNames && event.connector && [h("a", { href: linkTo(event.connector, "events") }, event.connector), " "],
        h("span.muted", details(event)),
        event.reason && h("p", withCode(event.reason)),
        changeList(event.changes),
        event.more_changes > 0 && h("p.muted", `and ${event.more_changes} more`),
      ),
    );
  return h("ol.timeline", events.toReversed().map(item));
}

export function eventsTab(root, { signal, name }) {
  poll(signal, async () => {
    const { events } = await get(path`connectors/${name}/events`);
    render(root, card("Events", eventList(events)));
  });
}

export function eventsView(root, { signal, may }) {
  if (!may("cluster.read")) throw new Error("Viewing all events needs the role viewer for the whole cluster.");
  const list = h("section.card", empty("Loading…"));
  root.append(heading("Cluster events"), list);

  let log = null;
  const draw = (filter, rows = PAGE_EVENTS) => {
    const chips = Object.entries(FILTERS).map(([label, accepts]) =>
      button(`${label} ${log.events.filter(accepts).length}`, () => draw(label), {
        "data-key": label,
        class: "chip",
        "aria-pressed": String(label === filter),
      }),
    );
    const matching = log.events.filter(FILTERS[filter]);
    render(
      list,
      h("div.bar.chips", { role: "group", "aria-label": "Filter the events" }, chips),
      eventList(matching.slice(-rows), { withNames: true }),
      matching.length > rows && h("div.bar", button("Show more", () => draw(filter, rows * 2))),
    );
    redraw = () => draw(filter, rows);
  };
  let redraw = () => draw("All");

  poll(signal, async () => {
    // Read the whole log only when it has changed. A repeated event replaces an earlier one, so appending is not enough.
    if (log && (await get("events?tail=1")).after === log.after) return;
    log = await get("events");
    redraw();
  });
}
