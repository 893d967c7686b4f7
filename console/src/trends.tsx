import type { TrendPoint, Trends } from "./api.js";
import { MissingNodes } from "./card.js";
import { useState } from "./hooks.js";
import { axisMax, barPath, linePath, type Sample } from "./plot.js";
import { h } from "./preact.js";
import { FAN_OUT_POLL_MS, usePoll } from "./poll.js";
import { Placeholder, StaleNotice } from "./text.js";
import { formatNumber } from "./words.js";

interface Metric {
  title: string;
  unit: string;
  field: keyof TrendPoint;
  median?: keyof TrendPoint;
  /** Events are drawn as bars and summarized by their total instead of their latest value. */
  isEventCount?: boolean;
}

const METRICS: Metric[] = [
  { title: "Calls per second", unit: "", field: "calls_per_second" },
  { title: "Latency, p99", unit: " ms", field: "latency_p99_ms", median: "latency_p50_ms" },
  { title: "Waiters", unit: "", field: "waiters" },
  { title: "Elections", unit: "", field: "elections", isEventCount: true },
];

const timeOf = (point: TrendPoint) => new Date(point.unix_ms).toTimeString().slice(0, 8);

interface ChartProps {
  metric: Metric;
  /** Not empty. */
  points: TrendPoint[];
  selected: TrendPoint | undefined;
  onSelect: (point?: TrendPoint) => void;
}

function Chart({ metric: { title, unit, field, median, isEventCount }, points, selected, onSelect }: ChartProps) {
  const [first, last] = [points[0]!, points.at(-1)!];
  const xOf = (point: TrendPoint) => 100 - (100 * (last.unix_ms - point.unix_ms)) / Math.max(1, last.unix_ms - first.unix_ms);
  const samples = (key: keyof TrendPoint) => points.map((point): Sample => [xOf(point), point[key]]);
  const format = (value: number | null) => (value === null ? "no calls" : formatNumber(value) + unit);
  const values = points.map((point) => point[field] ?? 0);
  const peak = Math.max(...values);
  const max = axisMax(peak);
  const shown = selected ?? last;
  const index = points.indexOf(shown);
  const showsTotal = isEventCount && !selected;
  const selectNearest = (event: PointerEvent) => {
    const { left, width } = (event.currentTarget as Element).getBoundingClientRect();
    const distance = (point: TrendPoint) => Math.abs(xOf(point) - (100 * (event.clientX - left)) / width);
    onSelect(points.reduce((nearest, point) => (distance(point) < distance(nearest) ? point : nearest)));
  };
  const selectByKey = (event: KeyboardEvent) => {
    const next = { ArrowLeft: points[index - 1], ArrowRight: points[index + 1], Home: first, End: last }[event.key];
    if (!next || event.altKey || event.metaKey) return;
    event.preventDefault();
    onSelect(next);
  };
  return (
    <figure class="card chart">
      <figcaption>
        <span>{title}</span>
        <strong>{format(showsTotal ? values.reduce((sum, value) => sum + value) : shown[field])}</strong>{" "}
        {showsTotal && <small>in total</small>}
        {median && shown[median] !== null && <small class="median">p50 {format(shown[median])}</small>}
      </figcaption>
      <small class="scale" aria-hidden="true">
        {format(max)}
      </small>
      {/* As a slider over time, the chart exposes every sample to keyboards and screen readers. */}
      <div
        role="slider"
        tabIndex={0}
        aria-label={`${title} since ${timeOf(first)}, peak ${format(peak)}`}
        aria-valuemin={0}
        aria-valuemax={points.length - 1}
        aria-valuenow={index}
        aria-valuetext={`${format(shown[field])} at ${timeOf(shown)}`}
        onPointerMove={selectNearest}
        onPointerLeave={() => onSelect()}
        onKeyDown={selectByKey}
        onBlur={() => onSelect()}
      >
        <svg viewBox="0 0 100 100" preserveAspectRatio="none" aria-hidden="true">
          {median && <path class="median" d={linePath(samples(median), max)} />}
          <path class={isEventCount ? "bars" : ""} d={(isEventCount ? barPath : linePath)(samples(field), max)} />
          {selected && <path class="cursor" d={`M${xOf(selected)},0V100`} />}
        </svg>
      </div>
      <footer aria-hidden="true">
        <small>{timeOf(first).slice(0, 5)}</small>
        <small>{selected && timeOf(selected)}</small>
        <small>{timeOf(last).slice(0, 5)}</small>
      </footer>
    </figure>
  );
}

/** Cluster-wide charts of the last hour, with a shared cursor. */
export function TrendCharts() {
  const { data, fetchedAt, error } = usePoll<Trends>("trends", {}, FAN_OUT_POLL_MS);
  const [selectedUnixMs, select] = useState<number | undefined>(undefined);
  // The last step is still in progress, so its rate and latency are noisy.
  const points = data?.points.slice(0, -1) ?? [];
  const selected = points.find((point) => point.unix_ms === selectedUnixMs);
  const covered = points[0] ? `since ${timeOf(points[0]).slice(0, 5)}` : "no samples";
  return (
    <section class="trends" aria-label="Cluster activity">
      <header>
        <h2>Cluster activity</h2>
        <span class="dim">{covered}, all namespaces</span>
        <StaleNotice fetchedAt={fetchedAt} error={error} />
      </header>
      {!data ? (
        <Placeholder error={error} />
      ) : points.length ? (
        <div class="tiles">
          {METRICS.map((metric) => (
            <Chart key={metric.field} metric={metric} points={points} selected={selected} onSelect={(at) => select(at?.unix_ms)} />
          ))}
        </div>
      ) : (
        <p class="empty">No samples yet, because the nodes have just started.</p>
      )}
      <p class="note dim">Samples are kept in memory, so calls that a node served before its last restart are not included.</p>
      <MissingNodes nodes={data?.missing_nodes} />
    </section>
  );
}
