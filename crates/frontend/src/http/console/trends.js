// @generated from console/src by console/build.js. Do not edit.
import { MissingNodes } from "./card.js";
import { useState } from "./hooks.js";
import { axisMax, barPath, linePath } from "./plot.js";
import { h } from "./preact.js";
import { FAN_OUT_POLL_MS, usePoll } from "./poll.js";
import { Placeholder, StaleNotice } from "./text.js";
import { formatNumber } from "./words.js";
const METRICS = [
 { title: "Calls per second", unit: "", field: "calls_per_second" },
 { title: "Latency, p99", unit: " ms", field: "latency_p99_ms", median: "latency_p50_ms" },
 { title: "Waiters", unit: "", field: "waiters" },
 { title: "Elections", unit: "", field: "elections", isEventCount: true },
];
const timeOf = (point) => new Date(point.unix_ms).toTimeString().slice(0, 8);
function Chart({ metric: { title, unit, field, median, isEventCount }, points, selected, onSelect }) {
 const [first, last] = [points[0], points.at(-1)];
 const xOf = (point) => 100 - (100 * (last.unix_ms - point.unix_ms)) / Math.max(1, last.unix_ms - first.unix_ms);
 const samples = (key) => points.map((point) => [xOf(point), point[key]]);
 const format = (value) => (value === null ? "no calls" : formatNumber(value) + unit);
 const values = points.map((point) => point[field] ?? 0);
 const peak = Math.max(...values);
 const max = axisMax(peak);
 const shown = selected ?? last;
 const index = points.indexOf(shown);
 const showsTotal = isEventCount && !selected;
 const selectNearest = (event) => {
  const { left, width } = event.currentTarget.getBoundingClientRect();
  const distance = (point) => Math.abs(xOf(point) - (100 * (event.clientX - left)) / width);
  onSelect(points.reduce((nearest, point) => (distance(point) < distance(nearest) ? point : nearest)));
 };
 const selectByKey = (event) => {
  const next = { ArrowLeft: points[index - 1], ArrowRight: points[index + 1], Home: first, End: last }[event.key];
  if (!next || event.altKey || event.metaKey)
   return;
  event.preventDefault();
  onSelect(next);
 };
 return (h("figure", { class: "card chart" },
  h("figcaption", null,
   h("span", null, title),
   h("strong", null, format(showsTotal ? values.reduce((sum, value) => sum + value) : shown[field])),
   " ",
   showsTotal && h("small", null, "in total"),
   median && shown[median] !== null && h("small", { class: "median" },
    "p50 ",
    format(shown[median]))),
  h("small", { class: "scale", "aria-hidden": "true" }, format(max)),
  h("div", { role: "slider", tabIndex: 0, "aria-label": `${title} since ${timeOf(first)}, peak ${format(peak)}`, "aria-valuemin": 0, "aria-valuemax": points.length - 1, "aria-valuenow": index, "aria-valuetext": `${format(shown[field])} at ${timeOf(shown)}`, onPointerMove: selectNearest, onPointerLeave: () => onSelect(), onKeyDown: selectByKey, onBlur: () => onSelect() },
   h("svg", { viewBox: "0 0 100 100", preserveAspectRatio: "none", "aria-hidden": "true" },
    median && h("path", { class: "median", d: linePath(samples(median), max) }),
    h("path", { class: isEventCount ? "bars" : "", d: (isEventCount ? barPath : linePath)(samples(field), max) }),
    selected && h("path", { class: "cursor", d: `M${xOf(selected)},0V100` }))),
  h("footer", { "aria-hidden": "true" },
   h("small", null, timeOf(first).slice(0, 5)),
   h("small", null, selected && timeOf(selected)),
   h("small", null, timeOf(last).slice(0, 5)))));
}
export function TrendCharts() {
 const { data, fetchedAt, error } = usePoll("trends", {}, FAN_OUT_POLL_MS);
 const [selectedUnixMs, select] = useState(undefined);
 const points = data?.points.slice(0, -1) ?? [];
 const selected = points.find((point) => point.unix_ms === selectedUnixMs);
 const covered = points[0] ? `since ${timeOf(points[0]).slice(0, 5)}` : "no samples";
 return (h("section", { class: "trends", "aria-label": "Cluster activity" },
  h("header", null,
   h("h2", null, "Cluster activity"),
   h("span", { class: "dim" },
    covered,
    ", all namespaces"),
   h(StaleNotice, { fetchedAt: fetchedAt, error: error })),
  !data ? (h(Placeholder, { error: error })) : points.length ? (h("div", { class: "tiles" }, METRICS.map((metric) => (h(Chart, { key: metric.field, metric: metric, points: points, selected: selected, onSelect: (at) => select(at?.unix_ms) }))))) : (h("p", { class: "empty" }, "No samples yet, because the nodes have just started.")),
  h("p", { class: "note dim" }, "Samples are kept in memory, so calls that a node served before its last restart are not included."),
  h(MissingNodes, { nodes: data?.missing_nodes })));
}
