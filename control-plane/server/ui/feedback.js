// Runs actions and polls, and tells the user how they went.

import { backlogMs } from "./api.js";
import { h, render } from "./dom.js";
import { withCode } from "./messages.js";

export const POLL_MS = 2000;
const NOTICE_MS = 5000;

const outages = new Map();
let noticeTimer;

export function announce(text) {
  const notice = document.getElementById("notice");
  notice.textContent = text;
  clearTimeout(noticeTimer);
  noticeTimer = setTimeout(() => notice.replaceChildren(), NOTICE_MS);
}

/** A modal dialog. Resolves to whether the user chose `verb`; without a verb it can only be closed. */
export function ask(title, text, verb) {
  const dialog = h(
    "dialog",
    { role: "alertdialog", "aria-label": title, "aria-describedby": "question" },
    h("h2", title),
    h("p.lines", { id: "question" }, withCode(text)),
    h(
      "div.bar",
      h("button", { onclick: () => dialog.close() }, verb ? "Cancel" : "Close"),
      verb && h("button.danger", { onclick: () => dialog.close("yes") }, verb),
    ),
  );
  return showDialog(dialog);
}

/** Resolves to whether the dialog was closed with "yes". Leaving the view, as with the Back button, cancels it. */
export function showDialog(dialog) {
  const view = location.hash;
  const leave = () => location.hash !== view && dialog.close();
  addEventListener("hashchange", leave);
  document.body.append(dialog);
  dialog.showModal();
  return new Promise((resolve) => {
    dialog.onclose = () => {
      removeEventListener("hashchange", leave);
      dialog.remove();
      resolve(dialog.returnValue === "yes");
    };
  });
}

const busy = new WeakSet();

/** A handler that runs `work` once at a time, shows its error, and then refreshes the page's data. */
export const action =
  (work) =>
  async ({ currentTarget }) => {
    if (busy.has(currentTarget)) return;
    busy.add(currentTarget);
    document.body.classList.add("busy");
    try {
      await work();
    } catch (error) {
      if (error.status !== 401) ask("That did not work", error.message);
    }
    busy.delete(currentTarget);
    document.body.classList.remove("busy");
    dispatchEvent(new Event("refresh"));
  };

function reportOutage(source, message) {
  if (message) outages.set(source, message);
  else outages.delete(source);
  const messages = [...new Set(outages.values())];
  render(
    document.getElementById("outage"),
    messages.map((text) => h("p", h("strong", "Not up to date. "), withCode(text))),
  );
}

function pause(ms) {
  return new Promise((resolve) => {
    const wake = () => {
      clearTimeout(timer);
      removeEventListener("refresh", wake);
      resolve();
    };
    const timer = setTimeout(wake, ms);
    addEventListener("refresh", wake);
  });
}

/** Calls `load` now, and then until `signal` aborts. A hidden tab does not poll, except to retry a failed load. */
export async function poll(signal, load, intervalMs = POLL_MS) {
  signal.addEventListener("abort", () => reportOutage(load));
  let isDue = true;
  // A refresh during a load needs another load, because the first may have read the old state.
  addEventListener("refresh", () => (isDue = true), { signal });
  while (!signal.aborted) {
    const isWatched = !document.hidden && document.getElementById("live").checked;
    const isWanted = isDue || isWatched || outages.has(load);
    isDue = false;
    if (isWanted && !document.getElementById("login")) {
      try {
        await load();
        reportOutage(load);
      } catch (error) {
        if (!signal.aborted) reportOutage(load, error.message);
      }
    }
    if (!isDue) await pause(Math.max(intervalMs, backlogMs()));
  }
}
