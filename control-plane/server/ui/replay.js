// Replays dead letters, and shows the progress and what became of each.

import { path, send } from "./api.js";
import { h, render } from "./dom.js";
import { announce } from "./feedback.js";
import { withCode } from "./messages.js";
import { button, card, plural } from "./widgets.js";

/** @typedef {{ letter: string, code: string, reason: string }} Skipped */
/** @typedef {{ sent: { topic: string }[], skipped: Skipped[], cursor: string, remaining: number }} Replayed */

/** The number of dead letters that are listed with their reasons. The others are only counted. */
const MAX_LISTED = 1000;

/** What the requests of one replay have done so far. */
class Outcome {
  sent = 0;
  alreadyReplayed = 0;
  unsent = 0;
  /** @type {Set<string>} */
  topics = new Set();
  /** @type {Skipped[]} */
  listed = [];

  /** @param {Replayed} replayed */
  add({ sent, skipped }) {
    this.sent += sent.length;
    for (const { topic } of sent) this.topics.add(topic);

    const others = skipped.filter(({ code }) => code !== "already_replayed");
    this.alreadyReplayed += skipped.length - others.length;
    this.unsent += others.length;
    this.listed.push(...others.slice(0, MAX_LISTED - this.listed.length));
  }

  summary() {
    return [
      this.sent ? `Sent ${plural(this.sent, "letter")} to ${[...this.topics].join(", ")}.` : "Sent no letters.",
      this.alreadyReplayed > 0 && `Skipped ${plural(this.alreadyReplayed, "already replayed letter")}.`,
      this.unsent > 0 && `Did not send ${plural(this.unsent, "letter")}.`,
    ]
      .filter(Boolean)
      .join(" ");
  }

  reasons() {
    const items = this.listed.map(({ letter, reason }) => h("li", h("code", letter), " ", withCode(reason)));
    const more = this.unsent - this.listed.length;
    return (
      items.length > 0 &&
      h(
        "ul.unsent",
        { "aria-label": "Letters that were not sent", tabindex: 0 },
        items,
        more > 0 && h("li.muted", `and ${more} more, which a replay with kcctl lists`),
      )
    );
  }
}

/** Runs one replay at a time, and shows the last one in `root`. */
export class Replays {
  root = h("div", { "aria-label": "Replay" });
  isRunning = false;

  /**
   * @param {string} name The connector.
   * @param {AbortSignal} signal Leaving the view stops a replay after its current request.
   */
  constructor(name, signal) {
    this.url = path`connectors/${name}/dead-letters/replay`;
    this.signal = signal;
  }

  /**
   * Repeats the request until the replay is complete, or the user stops it.
   * @param {object} request
   */
  async run(request) {
    if (this.isRunning) throw new Error("Another replay is in progress. Wait for it, or stop it.");
    this.isRunning = true;
    const outcome = new Outcome();
    /** @type {(title: string, more?: unknown) => void} */
    const show = (title, more) => render(this.root, card(title, h("p", outcome.summary()), outcome.reasons(), more));

    let isStopped = false;
    const stop = () => (isStopped = true);
    let cursor = "";
    try {
      render(this.root, card("Replaying…"));
      do {
        /** @type {Replayed} */
        const replayed = JSON.parse(await send("POST", this.url, cursor ? { ...request, cursor } : request));
        outcome.add(replayed);
        cursor = replayed.cursor;
        show(`Replaying… ${plural(replayed.remaining, "offset")} left`, h("div.bar", button("Stop the replay", stop)));
      } while (cursor && !isStopped && !this.signal.aborted);
    } catch (error) {
      if (cursor) show("Replay interrupted");
      else render(this.root);
      throw error;
    } finally {
      this.isRunning = false;
    }

    show(cursor ? "Replay stopped" : "Replay complete");
    announce(cursor ? `The replay was stopped. ${outcome.summary()}` : outcome.summary());
  }
}
