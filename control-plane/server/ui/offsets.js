// Shows and changes offsets. Before each change the current ones are saved in the browser, as the way back.

import { get, parseExactly, path, send } from "./api.js";
import { h, render } from "./dom.js";
import { action, announce, ask, poll } from "./feedback.js";
import { button, card, empty, table, time } from "./widgets.js";

const KEPT_VERSIONS = 20;
const CONSEQUENCE =
  "When the connector resumes, it may repeat or skip records. The current offsets are saved in this browser first.";

const members = (object) =>
  Object.entries(object ?? {}).map(([key, value]) =>
    h("p", h("span.muted", key), " ", h("code", JSON.stringify(value))),
  );
const COLUMNS = [
  { title: "Partition", cell: ({ partition }) => members(partition) },
  { title: "Offset", cell: ({ offset }) => members(offset) },
];

const RANGE_COLUMNS = [
  COLUMNS[0],
  { title: "First offset", cell: ({ offset }) => JSON.stringify(offset.kafka_offset) },
  { title: "End offset", cell: ({ end }) => JSON.stringify(end?.kafka_offset) },
];

const partitionKey = ({ partition }) =>
  JSON.stringify(
    partition &&
      Object.keys(partition)
        .sort()
        .map((key) => [key, partition[key]]),
  );

/** The patch that turns `current` into `wanted`. It removes partitions that have appeared since. */
function restoring(wanted, current) {
  const kept = new Set(wanted.map(partitionKey));
  const added = current.filter((entry) => !kept.has(partitionKey(entry)));
  return [...wanted, ...added.map(({ partition }) => ({ partition, offset: null }))];
}

/** One connector's offsets on the server, and their earlier versions in this browser. */
async function offsetStore(name) {
  const url = path`connectors/${name}/offsets`;
  // One address, such as a forwarded port, may lead to different clusters.
  const key = JSON.stringify(["towpath.offsets", location.pathname, (await get("./")).kafka_cluster_id, name]);
  const read = async () => parseExactly(await send("GET", url)).offsets;
  const versions = () => parseExactly(localStorage.getItem(key) ?? "[]");
  const keep = (list) => localStorage.setItem(key, JSON.stringify(list));
  // `patchOf(current)` gives the body of the change, or nothing for a reset.
  const change = async (reason, patchOf) => {
    const [offsets, earlier] = [await read(), versions()];
    const patch = patchOf?.(offsets);
    const saved = [{ at: new Date().toISOString(), reason, offsets }, ...earlier];
    try {
      keep(saved);
    } catch (cause) {
      throw new Error("Nothing was changed, because this browser cannot save the current offsets. Use kcctl.", {
        cause,
      });
    }
    try {
      announce(JSON.parse(await send(patch ? "PATCH" : "DELETE", url, patch)).message);
    } catch (error) {
      // A failed change may have been made in part. Without a response, it may even be made later.
      const isUnchanged = (now) => JSON.stringify(now) === JSON.stringify(offsets);
      if (error.status < 500 || (error.status && (await read().then(isUnchanged, () => false)))) keep(earlier);
      throw error;
    }
    // Only a successful change evicts an earlier version.
    keep(saved.slice(0, KEPT_VERSIONS));
  };
  const at = async (ms) => parseExactly(await send("GET", `${url}/at?time_ms=${ms}`)).offsets;
  /** The first and end offsets of each partition that a sink reads. */
  const ranges = async () => {
    const [firsts, ends] = await Promise.all([at(0), at(Date.now())]);
    const endOf = new Map(ends.map((entry) => [partitionKey(entry), entry.offset]));
    return firsts.map((entry) => ({ ...entry, end: endOf.get(partitionKey(entry)) }));
  };
  return { read, versions, change, ranges };
}

function earlierOffsets(store, isStopped) {
  const restore = (offsets) =>
    action(async () => {
      const question = offsets.length ? "Restore these offsets?" : "This version is empty. Reset all offsets?";
      if (!(await ask(question, CONSEQUENCE, "Restore offsets"))) return;
      await store.change("Before a restore", (current) =>
        offsets.length ? { offsets: restoring(offsets, current) } : undefined,
      );
    });
  const items = store
    .versions()
    .map(({ at, reason, offsets }) =>
      h(
        "li",
        { "data-key": at },
        time(at),
        h(
          "div.bar",
          h("details.grow", h("summary", reason), h("pre", JSON.stringify({ offsets }, null, 2))),
          button("Restore", restore(offsets), { disabled: !isStopped, "aria-label": `Restore the offsets of ${at}` }),
        ),
      ),
    );
  return card(
    "Earlier offsets",
    items.length
      ? h("ol.timeline", items)
      : empty("Before each change, the offsets are saved here, in this browser only."),
  );
}

/** Loads in the background, because offsets can be changed even if their ranges are unavailable. */
function topicRanges(store) {
  const place = h("div");
  store.ranges().then(
    (ranges) => place.append(table("Offsets in the topics", RANGE_COLUMNS, ranges, partitionKey)),
    (error) => place.append(h("p.muted", `The first and end offsets are unavailable: ${error.message}`)),
  );
  return place;
}

function alterForm(offsets, store, close, isSink) {
  const text = h(
    "textarea.document",
    { spellcheck: "false", oninput: () => text.toggleAttribute("data-unsaved", true) },
    JSON.stringify({ offsets }, null, 2),
  );
  const save = action(async () => {
    // Always an object: without a body, the change would be a reset.
    const patch = { ...parseExactly(text.value) };
    await store.change("Before an edit", () => patch);
    close();
  });
  return card(
    "Alter offsets",
    h("p.muted", `An offset of null removes it. Partitions that you leave out stay as they are. ${CONSEQUENCE}`),
    isSink && topicRanges(store),
    h("label", "Offsets as JSON", text),
    h("div.bar", button("Save offsets", save, { class: "primary" }), button("Cancel", close)),
  );
}

export async function offsetsTab(root, { signal, name, may }) {
  const store = await offsetStore(name);
  const [current, form, earlier] = [h("div"), h("div"), h("div")];
  root.append(current, form, earlier);
  let [offsets, isStopped, isSink] = [null, false, false];
  const close = () => {
    form.replaceChildren();
    current.querySelector("button").focus();
  };
  const alter = action(async () => {
    if (!form.firstChild) form.append(alterForm(await store.read(), store, close, isSink));
    form.querySelector("textarea").focus();
  });
  const reset = action(async () => {
    if (await ask(`Reset the offsets of ${name}?`, CONSEQUENCE, "Reset offsets")) await store.change("Before a reset");
  });
  const draw = () => {
    render(
      current,
      card(
        "Offsets",
        h(
          "div",
          offsets?.length
            ? table("Offsets", COLUMNS, offsets, partitionKey)
            : empty(offsets ? "No offsets are committed." : "Loading…"),
        ),
        may("offsets.alter") &&
          h(
            "div.bar",
            button("Alter", alter, { disabled: !isStopped }),
            button("Reset", reset, { disabled: !isStopped, class: "danger" }),
            !isStopped && h("span.muted", "Stop the connector to change its offsets."),
          ),
      ),
    );
    render(earlier, may("offsets.alter") && earlierOffsets(store, isStopped));
  };
  poll(signal, async () => {
    offsets = await store.read();
    draw();
  });
  return ({ state, tasks, type }) => {
    isSink = type === "sink";
    isStopped = state === "STOPPED" && !tasks.length;
    draw();
  };
}
