// Rates, lag and errors over time. The large charts also show the leader's samples from before the page opened.

import { h } from "./dom.js";
import { withHistory } from "./load-history.js";
import { RATE_PERIOD, number } from "./widgets.js";

const KEPT_MS = 10 * 60_000;
const MIN_SPAN_MS = 30_000;
// After a longer silence the line breaks, since nobody knows what happened in between.
const GAP_MS = 30_000;

/** The key of the whole cluster's history. Other keys are names of connectors. */
export const CLUSTER = Symbol("cluster");
const histories = new Map();

/** `null` if no item has a value. */
export function sum(items, valueOf) {
  const known = items.map(valueOf).filter((value) => value != null);
  return known.length ? known.reduce((total, value) => total + value) : null;
}

/** Adds `{ rate, lag, errors }`, where `errors` is a running total. Returns the sample with its `errorRate`. */
export function record(key, { sourceRate, rate, lag, errors, errorRate, rowRate, lagSeconds }) {
  const at = Date.now();
  const samples = (histories.get(key) ?? []).filter((sample) => at - sample.at < KEPT_MS);
  const last = samples.at(-1);
  if (errors != null && last?.errors != null && at > last.at) {
    // The total drops when a task restarts.
    errorRate = (Math.max(0, errors - last.errors) * 1000) / (at - last.at);
  }
  samples.push({ at, sourceRate, rate, lag, errors, errorRate, rowRate, lagSeconds });
  histories.set(key, samples);
  return samples.at(-1);
}

const spanOf = (samples) => Math.max(MIN_SPAN_MS, samples.at(-1).at - samples[0].at);
const peakOf = (samples, field) => Math.max(...samples.map((sample) => sample[field] ?? 0));

/** A line from zero to the peak. It is hidden from screen readers, which get the numbers beside it. */
export function plot(key, field, samples = histories.get(key)) {
  const [span, peak] = [spanOf(samples), peakOf(samples, field) || 1];
  const runs = [];
  samples.forEach((sample, index) => {
    if (sample[field] == null) return;
    const previous = samples[index - 1];
    const gapMs = GAP_MS + (previous?.intervalMs ?? sample.intervalMs ?? 0);
    if (previous?.[field] == null || sample.at - previous.at > gapMs) runs.push([]);
    const point = [1 - (samples.at(-1).at - sample.at) / span, 1 - sample[field] / peak];
    runs.at(-1).push(point.map((share) => Math.round(share * 1000)));
  });
  const line = (run) => `M${run.join("L")}h0`;
  return h(
    "svg.plot",
    { class: field, viewBox: "0 0 1000 1000", preserveAspectRatio: "none", "aria-hidden": "true" },
    h("path.area", { d: runs.map((run) => `${line(run)}V1000H${run[0][0]}Z`).join("") }),
    h("path.line", { d: runs.map(line).join("") }),
  );
}

function chartMaker(key) {
  const samples = withHistory(key, histories.get(key));
  const seconds = Math.round(spanOf(samples) / 1000);
  const span = seconds < 120 ? `${seconds}\u00a0s` : `${Math.round(seconds / 60)}\u00a0min`;
  return (title, field, unit) =>
    h(
      "figure.card",
      h("figcaption.muted", title),
      h("p.reading", h("strong", number(samples.at(-1)[field])), " ", h("span.muted", unit)),
      plot(key, field, samples),
      h(
        "small.muted",
        samples.some((sample) => sample[field] != null)
          ? `Peak ${number(peakOf(samples, field))} in\u00a0${span}`
          : "No data",
      ),
    );
}

/** @type {(key: string | symbol, rateField: "rowRate" | "rate") => HTMLElement} */
export function copyCharts(key, rateField) {
  const chart = chartMaker(key);
  return h(
    "div.charts",
    chart(key === CLUSTER ? "Ordered copies" : "Copied", rateField, `rows/s, ${RATE_PERIOD}`),
    chart(key === CLUSTER ? "Highest pipeline lag" : "Lag", "lagSeconds", "seconds"),
  );
}

export function charts(key, hasLag = true) {
  const chart = chartMaker(key);
  return h(
    "div.charts",
    key === CLUSTER && chart("Sources", "sourceRate", `records/s, ${RATE_PERIOD}`),
    chart(key === CLUSTER ? "Sinks" : "Delivered", "rate", `records/s, ${RATE_PERIOD}`),
    hasLag && chart("Sink lag", "lag", "records"),
    chart("Errors", "errorRate", "records/s"),
  );
}
