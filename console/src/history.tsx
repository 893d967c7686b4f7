import type { History, HistoryEntry } from "./api.js";
import { useState } from "./hooks.js";
import { formatMode } from "./list.js";
import { Fragment, h } from "./preact.js";
import { usePoll } from "./poll.js";
import { StaleNotice, Command, Placeholder, Text } from "./text.js";
import { describeEndReason, escapeInvisible, shellOperands, formatDuration, pluralize } from "./words.js";

/** Each request makes the node scan its recent events. */
const POLL_MS = 5_000;
/** The number of entries loaded initially, and after "Show older entries". */
const [LIMIT, LIMIT_MAX] = [20, 1_000];

/** Labels for end reasons that have a different meaning for a wait. An HTTP client leaves the queue by releasing its hold. */
const WAIT_END_LABELS: Record<string, string> = { expired: "timed out", released: "cancelled" };

/** Formats a timestamp in local time. The date is omitted if it is today. */
export function formatTimestamp(unixMs: number, nowUnixMs: number): string {
  const time = new Date(unixMs);
  const isToday = time.toDateString() === new Date(nowUnixMs).toDateString();
  const date = isToday ? "" : `${time.toLocaleDateString("en", { month: "short", day: "numeric" })} `;
  return date + time.toTimeString().slice(0, 8);
}

export const formatPreciseDuration = (ms: number) => (ms < 1_000 ? `${ms} ms` : formatDuration(ms));

/** Returns when an entry was queued, acquired and ended. If the node no longer has the acquire time, the start of the history is used. */
function phaseTimes(entry: HistoryEntry, { since_unix_ms, now_unix_ms }: History) {
  const ended = entry.ended_unix_ms ?? now_unix_ms;
  const acquired = entry.token ? (entry.acquired_unix_ms ?? since_unix_ms) : ended;
  return { queued: acquired - (entry.waited_ms ?? 0), acquired, ended };
}

export function outcome({ token, reason, ended_unix_ms, exit_status }: HistoryEntry): [tone: string, text: string] {
  if (!token) return ["warn", `not acquired: ${WAIT_END_LABELS[reason ?? ""] ?? describeEndReason(reason)}`];
  if (ended_unix_ms === null) return ["running", "still held"];
  if (exit_status) return ["bad", `failed with exit status ${exit_status}`];
  if (reason === "released") return exit_status === 0 ? ["good", "succeeded"] : ["dim", "released, outcome unknown"];
  return [["expired", "forced", "lease_closed"].includes(reason ?? "") ? "bad" : "dim", describeEndReason(reason)];
}

/** One entry, with a bar on a time axis that runs from `start` to `end`. */
function Entry({ entry, history, start, end }: { entry: HistoryEntry; history: History; start: number; end: number }) {
  const { token, mode, waited_ms, held_ms, note } = entry;
  const { queued, acquired, ended } = phaseTimes(entry, history);
  const percent = (ms: number) => `${(100 * ms) / Math.max(1, end - start)}%`;
  const bar = (from: number, to: number) => ({ left: percent(from - start), width: percent(Math.max(0, to - from)) });
  const time = (unixMs: number) => formatTimestamp(unixMs, history.now_unix_ms);
  const from = token && entry.acquired_unix_ms === null ? `before ${time(acquired)}` : time(token ? acquired : queued);
  const details = [
    `${from} – ${entry.ended_unix_ms === null ? "now" : time(ended)}`,
    waited_ms && `waited ${formatPreciseDuration(waited_ms)}`,
    held_ms !== null && `held ${formatPreciseDuration(held_ms)}`,
    entry.reserved_ms && `reserved for ${formatPreciseDuration(entry.reserved_ms)}`,
    entry.principal && `owner's principal ${escapeInvisible(entry.principal)}`,
  ];
  const [tone, text] = outcome(entry);
  return (
    <li title={token ? `Fencing token ${token}` : undefined}>
      <span>
        <Text of={entry.owner} />
        <small>{mode && formatMode({ ...entry, mode })}</small>
      </span>
      <small class={tone}>{text}</small>
      <div class="track" aria-hidden="true">
        {acquired > queued && <i class="waited" style={bar(queued, acquired)} />}
        {token && <i class={tone === "bad" ? "bad" : "held"} style={bar(acquired, ended)} />}
      </div>
      <small class="details">
        {details.filter(Boolean).join(" · ")}
        {note && (
          <q>
            <Text of={note} />
          </q>
        )}
      </small>
    </li>
  );
}

function Timeline({ history }: { history: History }) {
  const allTimes = history.entries.map((entry) => phaseTimes(entry, history));
  const [start, end] = [Math.min(...allTimes.map(({ queued }) => queued)), Math.max(...allTimes.map(({ ended }) => ended))];
  return (
    <>
      <p class="axis">
        <small>{formatTimestamp(start, history.now_unix_ms)}</small>
        <small class="track" aria-hidden="true">
          <i class="waited" /> waiting <i class="held" /> holding
        </small>
        <small>{formatTimestamp(end, history.now_unix_ms)}</small>
      </p>
      <ol>
        {history.entries.map((entry) => (
          <Entry entry={entry} history={history} start={start} end={end} />
        ))}
      </ol>
    </>
  );
}

/** An entry has the limit of its request, which a stored limit replaces. The capacity at that time is unknown. */
const withoutLimits = (history: History) => ({ ...history, entries: history.entries.map((entry) => ({ ...entry, limit: 0 })) });

/** The current and recent holders of a lock, newest first. */
export function LockHistory({ namespace, name, hasStoredLimit }: { namespace: string; name: string; hasStoredLimit: boolean }) {
  const [limit, setLimit] = useState(LIMIT);
  const { data, fetchedAt, error } = usePoll<History>("history", { namespace, name, limit }, POLL_MS);
  return (
    <section class="history">
      <h3>
        History {data?.tracked && <span class="badge good">tracked</span>} <StaleNotice fetchedAt={fetchedAt} error={error} />
      </h3>
      {!data && <Placeholder error={error} />}
      {!!data?.failed_tries && (
        <p class="warn" title="Counted by each reachable node since it started">
          {pluralize(data.failed_tries, "failed try-lock")}
          {data.last_failed_try_unix_ms && `, most recently at ${formatTimestamp(data.last_failed_try_unix_ms, data.now_unix_ms)}`}
        </p>
      )}
      {data && data.entries.length > 0 && <Timeline history={hasStoredLimit ? withoutLimits(data) : data} />}
      {data?.truncated && limit < LIMIT_MAX && (
        <button type="button" onClick={() => setLimit(LIMIT_MAX)}>
          Show older entries
        </button>
      )}
      {data && (
        <p class="dim">
          {data.truncated ? `Showing the newest ${data.entries.length} entries. ` : !data.entries.length && "No recent holders. "}
          {data.tracked ? "The" : "This node's"} history starts at {formatTimestamp(data.since_unix_ms, data.now_unix_ms)}.
          {!data.tracked && " Events that the node replayed after a restart or an outage can be dated too late."}
          {!data.tracked && " Track this lock to keep its history across restarts and to count failed try-locks."}
        </p>
      )}
      {data && !data.tracked && <Command subcommand="track" rest={shellOperands(name)} />}
      <Command subcommand="history" rest={shellOperands(name)} />
    </section>
  );
}
