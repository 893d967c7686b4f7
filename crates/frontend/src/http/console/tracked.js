// @generated from console/src by console/build.js. Do not edit.
import { Card, Columns, LockLink } from "./card.js";
import { lockId } from "./chain.js";
import { formatPreciseDuration, formatTimestamp, outcome } from "./history.js";
import { LockName } from "./list.js";
import { Fragment, h } from "./preact.js";
import { FAN_OUT_POLL_MS, usePoll } from "./poll.js";
import { isAllNamespaces, namespaceFilter, route } from "./route.js";
import { InNamespace } from "./scope.js";
import { Command, Duration, Text } from "./text.js";
import { escapeInvisible, formatDuration, formatNumber, pluralize } from "./words.js";
export const useTracked = (runs) => usePoll("tracked", { namespace: namespaceFilter(route.use()), runs }, FAN_OUT_POLL_MS);
const lastRunOf = ({ runs }) => runs.find(({ ended_unix_ms, reason }) => ended_unix_ms !== null && reason !== "converted" && reason !== "cancelled");
const pastProblemsOf = (lock) => [
 lock.overdue && "overdue",
 lock.success_overdue && !lock.overdue && "no recent success",
 lock.last_run_failed && (lastRunOf(lock)?.reason === "expired" ? "last run expired" : "last run failed"),
].filter((problem) => problem !== false);
const currentProblemsOf = (lock) => [lock.held_too_long && "held too long", lock.waiting_too_long && "waiting too long"].filter((problem) => problem !== false);
const problemsOf = (lock) => [...pastProblemsOf(lock), ...currentProblemsOf(lock)];
const badges = (problems) => problems.map((problem) => [h("span", { class: "badge bad" }, problem), " "]);
function State({ lock }) {
 const lastRun = lastRunOf(lock);
 const hasRun = !!lastRun || !!lock.last_released_unix_ms;
 const hasResult = lock.last_run_failed || lock.last_run_succeeded;
 return (h(Fragment, null,
  h("p", { class: "last-run" },
   badges(pastProblemsOf(lock)),
   lock.last_run_succeeded && h("span", { class: "badge good" }, "last run succeeded"),
   !hasResult && h("span", { class: "badge dim" }, hasRun ? "last outcome unknown" : "no outcome yet"),
   lastRun && [" on ", h(Text, { of: lastRun.owner })]),
  h("p", { class: "current-run" },
   badges(currentProblemsOf(lock)),
   lock.holders > 0 && [h("span", { class: "badge running" }, "running"), " on ", h(Text, { of: lock.owner })],
   lock.holders > 1 && ` and ${lock.holders - 1} more`)));
}
function Runs({ runs, nowUnixMs }) {
 const longestMs = Math.max(1, ...runs.map((run) => run.held_ms ?? 0));
 const mark = (run) => {
  const [tone, text] = outcome(run);
  const details = [
   run.acquired_unix_ms && formatTimestamp(run.acquired_unix_ms, nowUnixMs),
   escapeInvisible(run.owner),
   run.held_ms && formatPreciseDuration(run.held_ms),
   text,
  ];
  const label = details.filter(Boolean).join(", ");
  const share = `${(100 * (run.held_ms ?? longestMs)) / longestMs}%`;
  return h("i", { key: run.token, class: tone, role: "img", "aria-label": label, title: label, style: { "--share": share } });
 };
 return h("span", { class: "runs" }, runs.map(mark).reverse());
}
export function TrackedCard({ tracked, limit }) {
 const { locks = [], patterns = [], now_unix_ms = 0 } = tracked.data ?? {};
 const failing = locks.filter((lock) => problemsOf(lock).length);
 const shown = [...failing, ...locks.filter((lock) => !problemsOf(lock).length)].slice(0, limit);
 const unconfirmed = locks.filter((lock) => !lock.last_run_succeeded).length;
 const summary = failing.length ? (h("b", { class: "bad" },
  failing.length,
  " of ",
  locks.length,
  " ",
  failing.length > 1 ? "need" : "needs",
  " attention")) : (locks.length > 0 && `${pluralize(locks.length, "lock")}, ${unconfirmed ? `${unconfirmed} without a known outcome` : "no problems"}`);
 const counters = limit
  ? []
  : [
   ["Waiters", "waiters"],
   ["Runs", "grants"],
   ["Expired", "expired"],
   ["Failed tries", "failed_tries"],
  ];
 const row = (lock) => (h("tr", { key: lockId(lock) },
  h("th", { scope: "row" },
   h(LockLink, { lock: lock })),
  h("td", null,
   h(State, { lock: lock })),
  h("td", null,
   h(Runs, { runs: lock.runs, nowUnixMs: now_unix_ms })),
  lock.last_granted_unix_ms === null ? (h("td", { class: "n dim" }, "no runs yet")) : (h("td", { class: "n", title: formatTimestamp(lock.last_granted_unix_ms, now_unix_ms) },
   h(Duration, { ms: now_unix_ms - lock.last_granted_unix_ms, at: tracked.fetchedAt }),
   " ago")),
  counters.map(([label, field]) => (h("td", { key: field, class: lock[field] ? "n" : "n dim", "data-label": label }, formatNumber(lock[field]))))));
 return (h(Card, { title: "Tracked locks", poll: tracked, summary: summary, more: limit ? "tracked" : undefined },
  locks.length ? (h("table", { class: "stacked" },
   h(Columns, { text: ["Lock", "State", limit ? "Runs" : "Recent runs"], numeric: ["Last start", ...counters.map(([label]) => label)] }),
   h("tbody", null, shown.map(row)))) : patterns.length ? (h("p", { class: "empty" }, "No lock that matches a tracked prefix has been acquired yet.")) : (h(Fragment, null,
   h("p", { class: "note dim" },
    "No locks are tracked",
    h(InNamespace, null),
    ". Track a lock or a prefix to keep its history and to see when a job misses a run:"),
   h(Command, { subcommand: "track", rest: "'cron/*' --expect-every 25h" }))),
  patterns.some(({ full }) => full) && h("p", { class: "note warn" }, "A prefix has reached its limit, so its new locks are not tracked.")));
}
const THRESHOLDS = [
 ["Expected every", "expect_every_ms"],
 ["Maximum hold", "held_max_ms"],
 ["Maximum wait", "wait_max_ms"],
];
function PatternRow({ pattern }) {
 return (h("tr", null,
  h("th", { scope: "row", class: "name" },
   h(LockName, { lock: { namespace: pattern.namespace, name: pattern.pattern } })),
  THRESHOLDS.map(([label, field]) => (h("td", { key: field, class: pattern[field] ? "n" : "n dim", "data-label": label }, pattern[field] ? formatDuration(pattern[field]) : "–"))),
  h("td", { class: "n", "data-label": "Locks" },
   pattern.full && h("span", { class: "badge warn" }, "full"),
   " ",
   pattern.lock_count)));
}
export function TrackedView() {
 const tracked = useTracked(10);
 const isAll = isAllNamespaces(route.use());
 return (h("section", { class: "list", "aria-label": "Tracked" },
  h(TrackedCard, { tracked: tracked }),
  !!tracked.data?.locks.length && (h("p", { class: "note dim" }, "Each bar is a run, newest on the right, and its height is the hold time. A solid bar succeeded, a pale one is still running, and a hollow one reported no result. A cross failed or lost its lock.")),
  !!tracked.data?.patterns.length && (h(Card, { title: "Patterns", poll: tracked },
   h("table", { class: "stacked" },
    h(Columns, { text: ["Name or prefix"], numeric: [...THRESHOLDS.map(([label]) => label), "Locks"] }),
    h("tbody", null, tracked.data.patterns.map((pattern) => (h(PatternRow, { pattern: pattern }))))))),
  h(Command, { subcommand: "tracked", rest: isAll ? "-A" : "", isClusterWide: isAll })));
}
