// Dead letters by cause, and the forms that replay one or many of them.

import { get, path } from "./api.js";
import { h, render } from "./dom.js";
import { action, ask, poll, showDialog } from "./feedback.js";
import { contents, part } from "./records.js";
import { Replays } from "./replay.js";
import { button, card, empty, plural, words } from "./widgets.js";

/** The number of a cause's letters that get a button until the user asks for all. */
const SHOWN_LETTERS = 50;
/** Longer than for other views, because a worker reads up to 1,000 records for each list. */
const POLL_MS = 5000;
const CONSEQUENCE = "Every consumer of the topic gets what you send. The letters stay in this list, marked as replayed.";
const AGAIN_LABEL = "Also send the letters that were already replayed";

/** `replacement()` is undefined until the text is edited, so that an untouched part keeps its exact bytes. */
function editor(label, content, rows) {
  if (content?.is_cut) return { field: h("p.muted", `${label}: too long to edit here.`), replacement() {} };
  const format = content?.format ?? "text";
  const oninput = () => text.toggleAttribute("data-unsaved", true);
  const text = h("textarea", { rows, spellcheck: "false", oninput }, content?.text);
  const original = text.value;
  // A text area turns every line break into LF.
  const lineBreak = content?.text?.includes("\r\n") ? "\r\n" : "\n";
  return {
    field: h("label", `${label} as ${format}`, text),
    replacement: () => (text.value === original ? undefined : { format, text: text.value.replaceAll("\n", lineBreak) }),
  };
}

function editForm(id, { record, original_topic, is_replayed }, replay) {
  const key = editor("Key", record.key, 1);
  const value = editor("Value", record.value, 6);
  const submit = action(async () => {
    const warning = is_replayed ? "It has already been replayed, so its record may be written twice. " : "";
    if (!(await ask(`Send letter ${id} to ${original_topic}?`, warning + CONSEQUENCE, "Send"))) return;
    await replay({ letters: [id], key: key.replacement(), value: value.replacement(), again: is_replayed });
  });
  return [key.field, value.field, h("div.bar", button("Send again", submit, { class: "primary" }))];
}

/** Resolves to the request's options, or to nothing if the user cancels. `isComplete`: no letter is on another page. */
async function confirmBulkReplay(causes, isComplete) {
  const count = (field) => causes.reduce((total, cause) => total + cause[field].length, 0);
  const replayed = count("replayed");
  const title = isComplete
    ? `Send ${plural(count("letters") - replayed, "letter")} again, unchanged?`
    : "Send these letters and those on all other pages again, unchanged?";
  const again = h("input", { type: "checkbox", "aria-label": AGAIN_LABEL });
  const dialog = h(
    "dialog",
    { "aria-label": title },
    h("h2", title),
    h("p", `The oldest are sent first. ${CONSEQUENCE}`),
    (replayed > 0 || !isComplete) && h("label.consent", again, AGAIN_LABEL, isComplete && ` (${replayed})`),
    h(
      "div.bar",
      button("Cancel", () => dialog.close(), { autofocus: true }),
      button("Send", () => dialog.close("yes"), { class: "danger" }),
    ),
  );
  return (await showDialog(dialog)) && { again: again.checked };
}

class LettersTab {
  detail = h("div", { tabindex: -1 });
  list = h("div.stack", empty("Reading…"));
  /** The offset below which the page starts. Empty for the newest page. */
  before = "";
  /** The IDs of the causes that show all their letters. */
  expanded = new Set();

  constructor(root, name, replays) {
    this.root = root;
    this.url = path`connectors/${name}/dead-letters`;
    // `null` unless the user may replay.
    this.replays = replays;
    root.append(this.list);
    if (replays) root.prepend(replays.root);
  }

  async load() {
    const { before } = this;
    const page = await get(`${this.url}?before=${before}`).catch((error) => {
      // The connector has no dead letter topic, or cannot read it.
      if (error.status !== 400) throw error;
      render(this.list, empty(error.message));
    });
    if (!page || before !== this.before) return;
    this.page = { ...page, isComplete: before === "" && page.before == null && !page.is_partial };
    this.draw();
  }

  async mayLeaveLetter() {
    if (!this.detail.querySelector("[data-unsaved]")) return true;
    return ask("Discard your edit?", "The letter that is open has changes that were not sent.", "Discard");
  }

  async open(id) {
    if (!(await this.mayLeaveLetter())) return;
    const letter = await get(this.url + path`/letter?id=${id}`);
    const replay = async (request) => {
      await this.replays.run(request);
      this.detail.replaceChildren();
      this.detail.remove();
      this.list.querySelector("button")?.focus();
    };

    const title = [`Letter ${id}`, letter.is_replayed && [" ", h("span.badge.good", "Replayed")]];
    const decoded = letter.decoded_value && part("decoded value", letter.decoded_value);
    const form = this.replays && letter.original_topic && editForm(id, letter, replay);
    this.detail.replaceChildren(card(title, contents(letter.record), decoded, form));
    this.root.prepend(this.detail);
    this.detail.focus();
  }

  bulkButton(label, causes, selection) {
    const replay = action(async () => {
      const options = await confirmBulkReplay(causes, this.page.isComplete);
      if (options) await this.replays.run({ ...selection, ...options });
    });
    return this.replays && button(label, replay);
  }

  causeCard(cause) {
    const { id, stage, class: plugin, message, letters } = cause;
    const replayed = new Set(cause.replayed);
    const opener = (letter) =>
      button(replayed.has(letter) ? `${letter} ✓` : letter, action(() => this.open(letter)), {
        "data-key": letter,
        class: replayed.has(letter) ? "chip replayed" : "chip",
        "aria-label": `Open ${replayed.has(letter) ? "replayed " : ""}letter ${letter}`,
      });
    const shown = this.expanded.has(id) ? letters : letters.slice(0, SHOWN_LETTERS);
    const expand = () => {
      this.expanded.add(id);
      this.draw();
    };

    const counts = [
      plural(letters.length, "letter"),
      !this.page.isComplete && " on this page",
      replayed.size > 0 && `, ${replayed.size.toLocaleString("en")} replayed`,
    ];
    return h(
      "section.card",
      { "data-key": id },
      h("h2", `${words(stage || "unknown cause")}: `, counts),
      h("small.muted", plugin),
      h("pre", message),
      h(
        "div.bar",
        shown.map(opener),
        shown.length < letters.length && button(`Show ${letters.length - shown.length} more`, expand, { class: "quiet" }),
      ),
      stage && this.replays && h("div.bar", this.bulkButton("Send all again", [cause], { cause: id })),
    );
  }

  draw() {
    const { topic, causes, before, is_partial } = this.page;
    // The action's refresh loads the page.
    const pager = (label, offset) => button(label, action(() => (this.before = offset)));
    render(
      this.list,
      h(
        "div.bar",
        h("p.muted.grow", `From topic ${topic}.`, before != null && " There are older letters."),
        this.before !== "" && pager("Newest", ""),
        before != null && pager("Older", before),
        (causes.length > 1 || before != null) && this.bulkButton("Send all causes again", causes, { all: true }),
      ),
      is_partial && h("p.warn", "The worker reached a time or size limit, so some letters are missing."),
      causes.length ? causes.map((cause) => this.causeCard(cause)) : empty("No dead letters."),
    );
  }
}

export async function lettersTab(root, { signal, name, may }) {
  const maySend = may("records.replay") && (await get(path`connectors/${name}`)).type === "sink";
  const tab = new LettersTab(root, name, maySend ? new Replays(name, signal) : null);
  poll(signal, () => tab.load(), POLL_MS);
}
