// @generated from console/src by console/build.js. Do not edit.
import { useState } from "./hooks.js";
import { formatMode } from "./list.js";
import { Fragment, h } from "./preact.js";
import { usePoll } from "./poll.js";
import { StaleNotice, Command, Placeholder, Text } from "./text.js";
import { describeEndReason, escapeInvisible, shellOperands, formatDuration, pluralize } from "./words.js";
const POLL_MS = 5_000;
const [LIMIT, LIMIT_MAX] = [20, 1_000];
const WAIT_END_LABELS = { expired: "timed out", released: "cancelled" };
export function formatTimestamp(unixMs, nowUnixMs) {
 const time = new Date(unixMs);
 const isToday = time.toDateString() === new Date(nowUnixMs).toDateString();
 const date = isToday ? "" : `${time.toLocaleDateString("en", { month: "short", day: "numeric" })} `;
 return date + time.toTimeString().slice(0, 8);
}
export const formatPreciseDuration = (ms) => (ms < 1_000 ? `${ms} ms` : formatDuration(ms));
function phaseTimes(entry, { since_unix_ms, now_unix_ms }) {
 const ended = entry.ended_unix_ms ?? now_unix_ms;
 const acquired = entry.token ? (entry.acquired_unix_ms ?? since_unix_ms) : ended;
 return { queued: acquired - (entry.waited_ms ?? 0), acquired, ended };
}
export function outcome({ token, reason, ended_unix_ms, exit_status }) {
 if (!token)
  return ["warn", `not acquired: ${WAIT_END_LABELS[reason ?? ""] ?? describeEndReason(reason)}`];
 if (ended_unix_ms === null)
  return ["running", "still held"];
 if (exit_status)
  return ["bad", `failed with exit status ${exit_status}`];
 if (reason === "released")
  return exit_status === 0 ? ["good", "succeeded"] : ["dim", "released, outcome unknown"];
 return [["expired", "forced", "lease_closed"].includes(reason ?? "") ? "bad" : "dim", describeEndReason(reason)];
}
function Entry({ entry, history, start, end }) {
 const { token, mode, waited_ms, held_ms, note } = entry;
 const { queued, acquired, ended } = phaseTimes(entry, history);
 const percent = (ms) => `${(100 * ms) / Math.max(1, end - start)}%`;
 const bar = (from, to) => ({ left: percent(from - start), width: percent(Math.max(0, to - from)) });
 const time = (unixMs) => formatTimestamp(unixMs, history.now_unix_ms);
 const from = token && entry.acquired_unix_ms === null ? `before ${time(acquired)}` : time(token ? acquired : queued);
 const details = [
  `${from} – ${entry.ended_unix_ms === null ? "now" : time(ended)}`,
  waited_ms && `waited ${formatPreciseDuration(waited_ms)}`,
  held_ms !== null && `held ${formatPreciseDuration(held_ms)}`,
  entry.reserved_ms && `reserved for ${formatPreciseDuration(entry.reserved_ms)}`,
  entry.principal && `owner's principal ${escapeInvisible(entry.principal)}`,
 ];
 const [tone, text] = outcome(entry);
 return (h("li", { title: token ? `Fencing token ${token}` : undefined },
  h("span", null,
   h(Text, { of: entry.owner }),
   h("small", null, mode && formatMode({ ...entry, mode }))),
  h("small", { class: tone }, text),
  h("div", { class: "track", "aria-hidden": "true" },
   acquired > queued && h("i", { class: "waited", style: bar(queued, acquired) }),
   token && h("i", { class: tone === "bad" ? "bad" : "held", style: bar(acquired, ended) })),
  h("small", { class: "details" },
   details.filter(Boolean).join(" · "),
   note && (h("q", null,
    h(Text, { of: note }))))));
}
function Timeline({ history }) {
 const allTimes = history.entries.map((entry) => phaseTimes(entry, history));
 const [start, end] = [Math.min(...allTimes.map(({ queued }) => queued)), Math.max(...allTimes.map(({ ended }) => ended))];
 return (h(Fragment, null,
  h("p", { class: "axis" },
   h("small", null, formatTimestamp(start, history.now_unix_ms)),
   h("small", { class: "track", "aria-hidden": "true" },
    h("i", { class: "waited" }),
    " waiting ",
    h("i", { class: "held" }),
    " holding"),
   h("small", null, formatTimestamp(end, history.now_unix_ms))),
  h("ol", null, history.entries.map((entry) => (h(Entry, { entry: entry, history: history, start: start, end: end }))))));
}
const withoutLimits = (history) => ({ ...history, entries: history.entries.map((entry) => ({ ...entry, limit: 0 })) });
export function LockHistory({ namespace, name, hasStoredLimit }) {
 const [limit, setLimit] = useState(LIMIT);
 const { data, fetchedAt, error } = usePoll("history", { namespace, name, limit }, POLL_MS);
 return (h("section", { class: "history" },
  h("h3", null,
   "History ",
   data?.tracked && h("span", { class: "badge good" }, "tracked"),
   " ",
   h(StaleNotice, { fetchedAt: fetchedAt, error: error })),
  !data && h(Placeholder, { error: error }),
  !!data?.failed_tries && (h("p", { class: "warn", title: "Counted by each reachable node since it started" },
   pluralize(data.failed_tries, "failed try-lock"),
   data.last_failed_try_unix_ms && `, most recently at ${formatTimestamp(data.last_failed_try_unix_ms, data.now_unix_ms)}`)),
  data && data.entries.length > 0 && h(Timeline, { history: hasStoredLimit ? withoutLimits(data) : data }),
  data?.truncated && limit < LIMIT_MAX && (h("button", { type: "button", onClick: () => setLimit(LIMIT_MAX) }, "Show older entries")),
  data && (h("p", { class: "dim" },
   data.truncated ? `Showing the newest ${data.entries.length} entries. ` : !data.entries.length && "No recent holders. ",
   data.tracked ? "The" : "This node's",
   " history starts at ",
   formatTimestamp(data.since_unix_ms, data.now_unix_ms),
   ".",
   !data.tracked && " Events that the node replayed after a restart or an outage can be dated too late.",
   !data.tracked && " Track this lock to keep its history across restarts and to count failed try-locks.")),
  data && !data.tracked && h(Command, { subcommand: "track", rest: shellOperands(name) }),
  h(Command, { subcommand: "history", rest: shellOperands(name) })));
}
