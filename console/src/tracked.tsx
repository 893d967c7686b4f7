import type { HistoryEntry, Tracked, TrackedLock, TrackedPattern } from "./api.js";
import { Card, Columns, LockLink } from "./card.js";
import { lockId } from "./chain.js";
import { formatPreciseDuration, formatTimestamp, outcome } from "./history.js";
import { LockName } from "./list.js";
import { Fragment, h } from "./preact.js";
import { FAN_OUT_POLL_MS, usePoll, type Poll } from "./poll.js";
import { isAllNamespaces, namespaceFilter, route } from "./route.js";
import { InNamespace } from "./scope.js";
import { Command, Duration, Text } from "./text.js";
import { escapeInvisible, formatDuration, formatNumber, pluralize } from "./words.js";

export const useTracked = (runs: number) => usePoll<Tracked>("tracked", { namespace: namespaceFilter(route.use()), runs }, FAN_OUT_POLL_MS);

/** Returns the run that ended last. A converted or cancelled grant is not a run. */
const lastRunOf = ({ runs }: TrackedLock) =>
  runs.find(({ ended_unix_ms, reason }) => ended_unix_ms !== null && reason !== "converted" && reason !== "cancelled");

const pastProblemsOf = (lock: TrackedLock) =>
  [
    lock.overdue && "overdue",
    lock.success_overdue && !lock.overdue && "no recent success",
    lock.last_run_failed && (lastRunOf(lock)?.reason === "expired" ? "last run expired" : "last run failed"),
  ].filter((problem) => problem !== false);

const currentProblemsOf = (lock: TrackedLock) =>
  [lock.held_too_long && "held too long", lock.waiting_too_long && "waiting too long"].filter((problem) => problem !== false);

const problemsOf = (lock: TrackedLock) => [...pastProblemsOf(lock), ...currentProblemsOf(lock)];

const badges = (problems: string[]) => problems.map((problem) => [<span class="badge bad">{problem}</span>, " "]);

/** The result of the last run and the current holder are on separate lines, because they can be different hosts. */
function State({ lock }: { lock: TrackedLock }) {
  const lastRun = lastRunOf(lock);
  const hasRun = !!lastRun || !!lock.last_released_unix_ms;
  const hasResult = lock.last_run_failed || lock.last_run_succeeded;
  return (
    <>
      <p class="last-run">
        {badges(pastProblemsOf(lock))}
        {lock.last_run_succeeded && <span class="badge good">last run succeeded</span>}
        {!hasResult && <span class="badge dim">{hasRun ? "last outcome unknown" : "no outcome yet"}</span>}
        {lastRun && [" on ", <Text of={lastRun.owner} />]}
      </p>
      <p class="current-run">
        {badges(currentProblemsOf(lock))}
        {lock.holders > 0 && [<span class="badge running">running</span>, " on ", <Text of={lock.owner} />]}
        {lock.holders > 1 && ` and ${lock.holders - 1} more`}
      </p>
    </>
  );
}

/** One mark per run, oldest first. A bar's height is the hold time, and a cross is a run that failed or lost the lock. */
function Runs({ runs, nowUnixMs }: { runs: HistoryEntry[]; nowUnixMs: number }) {
  const longestMs = Math.max(1, ...runs.map((run) => run.held_ms ?? 0));
  const mark = (run: HistoryEntry) => {
    const [tone, text] = outcome(run);
    const details = [
      run.acquired_unix_ms && formatTimestamp(run.acquired_unix_ms, nowUnixMs),
      escapeInvisible(run.owner),
      run.held_ms && formatPreciseDuration(run.held_ms),
      text,
    ];
    const label = details.filter(Boolean).join(", ");
    const share = `${(100 * (run.held_ms ?? longestMs)) / longestMs}%`;
    return <i key={run.token} class={tone} role="img" aria-label={label} title={label} style={{ "--share": share }} />;
  };
  return <span class="runs">{runs.map(mark).reverse()}</span>;
}

/** The tracked locks, those with problems first. With `limit`, it is the short form for the overview. */
export function TrackedCard({ tracked, limit }: { tracked: Poll<Tracked>; limit?: number }) {
  const { locks = [], patterns = [], now_unix_ms = 0 } = tracked.data ?? {};
  const failing = locks.filter((lock) => problemsOf(lock).length);
  const shown = [...failing, ...locks.filter((lock) => !problemsOf(lock).length)].slice(0, limit);
  const unconfirmed = locks.filter((lock) => !lock.last_run_succeeded).length;
  const summary = failing.length ? (
    <b class="bad">
      {failing.length} of {locks.length} {failing.length > 1 ? "need" : "needs"} attention
    </b>
  ) : (
    locks.length > 0 && `${pluralize(locks.length, "lock")}, ${unconfirmed ? `${unconfirmed} without a known outcome` : "no problems"}`
  );
  const counters = limit
    ? []
    : ([
        ["Waiters", "waiters"],
        ["Runs", "grants"],
        ["Expired", "expired"],
        ["Failed tries", "failed_tries"],
      ] as const);
  const row = (lock: TrackedLock) => (
    <tr key={lockId(lock)}>
      <th scope="row">
        <LockLink lock={lock} />
      </th>
      <td>
        <State lock={lock} />
      </td>
      <td>
        <Runs runs={lock.runs} nowUnixMs={now_unix_ms} />
      </td>
      {lock.last_granted_unix_ms === null ? (
        <td class="n dim">no runs yet</td>
      ) : (
        <td class="n" title={formatTimestamp(lock.last_granted_unix_ms, now_unix_ms)}>
          <Duration ms={now_unix_ms - lock.last_granted_unix_ms} at={tracked.fetchedAt} /> ago
        </td>
      )}
      {counters.map(([label, field]) => (
        <td key={field} class={lock[field] ? "n" : "n dim"} data-label={label}>
          {formatNumber(lock[field])}
        </td>
      ))}
    </tr>
  );
  return (
    <Card title="Tracked locks" poll={tracked} summary={summary} more={limit ? "tracked" : undefined}>
      {locks.length ? (
        <table class="stacked">
          <Columns text={["Lock", "State", limit ? "Runs" : "Recent runs"]} numeric={["Last start", ...counters.map(([label]) => label)]} />
          <tbody>{shown.map(row)}</tbody>
        </table>
      ) : patterns.length ? (
        <p class="empty">No lock that matches a tracked prefix has been acquired yet.</p>
      ) : (
        <>
          <p class="note dim">
            No locks are tracked
            <InNamespace />. Track a lock or a prefix to keep its history and to see when a job misses a run:
          </p>
          <Command subcommand="track" rest="'cron/*' --expect-every 25h" />
        </>
      )}
      {patterns.some(({ full }) => full) && <p class="note warn">A prefix has reached its limit, so its new locks are not tracked.</p>}
    </Card>
  );
}

const THRESHOLDS = [
  ["Expected every", "expect_every_ms"],
  ["Maximum hold", "held_max_ms"],
  ["Maximum wait", "wait_max_ms"],
] as const;

function PatternRow({ pattern }: { pattern: TrackedPattern }) {
  return (
    <tr>
      <th scope="row" class="name">
        <LockName lock={{ namespace: pattern.namespace, name: pattern.pattern }} />
      </th>
      {THRESHOLDS.map(([label, field]) => (
        <td key={field} class={pattern[field] ? "n" : "n dim"} data-label={label}>
          {pattern[field] ? formatDuration(pattern[field]) : "–"}
        </td>
      ))}
      <td class="n" data-label="Locks">
        {pattern.full && <span class="badge warn">full</span>} {pattern.lock_count}
      </td>
    </tr>
  );
}

export function TrackedView() {
  const tracked = useTracked(10);
  const isAll = isAllNamespaces(route.use());
  return (
    <section class="list" aria-label="Tracked">
      <TrackedCard tracked={tracked} />
      {!!tracked.data?.locks.length && (
        <p class="note dim">
          Each bar is a run, newest on the right, and its height is the hold time. A solid bar succeeded, a pale one is still running, and
          a hollow one reported no result. A cross failed or lost its lock.
        </p>
      )}
      {!!tracked.data?.patterns.length && (
        <Card title="Patterns" poll={tracked}>
          <table class="stacked">
            <Columns text={["Name or prefix"]} numeric={[...THRESHOLDS.map(([label]) => label), "Locks"]} />
            <tbody>
              {tracked.data.patterns.map((pattern) => (
                <PatternRow pattern={pattern} />
              ))}
            </tbody>
          </table>
        </Card>
      )}
      <Command subcommand="tracked" rest={isAll ? "-A" : ""} isClusterWide={isAll} />
    </section>
  );
}
