// @generated from console/src by console/build.js. Do not edit.
import { Card, Columns, LockLink, MissingNodes } from "./card.js";
import { lockId } from "./chain.js";
import { h } from "./preact.js";
import { FAN_OUT_POLL_MS, usePoll } from "./poll.js";
import { href, namespaceFilter, route } from "./route.js";
import { Command, Text } from "./text.js";
import { formatNumber, shellQuote } from "./words.js";
const HEADINGS = { calls: "Calls", contended: "Contended", rate_limited: "Rate-limited", waiters: "Waiters" };
const LABELS = {
 Lock: (entry) => h(LockLink, { lock: entry }),
 Namespace: ({ namespace }) => (h("a", { href: href({ namespace, scope: "", lock: "" }) },
  h(Text, { of: namespace }))),
 Principal: ({ name }) => h(Text, { of: name }),
};
export const useTop = () => usePoll("top", { namespace: namespaceFilter(route.use()), limit: 10 }, FAN_OUT_POLL_MS);
export function TopTable({ kind, entries = [], counters }) {
 if (!entries.length)
  return h("p", { class: "empty" },
   "No ",
   kind.toLowerCase(),
   "s to show for the last minute.");
 const max = Math.max(1, ...entries.map((entry) => entry[counters[0]]));
 return (h("table", null,
  h(Columns, { text: [kind], numeric: counters.map((counter) => HEADINGS[counter]) }),
  h("tbody", null, entries.map((entry) => (h("tr", { key: lockId(entry) },
   h("th", { scope: "row", class: "share", style: { "--share": `${(100 * entry[counters[0]]) / max}%` } }, LABELS[kind](entry)),
   counters.map((counter) => (h("td", { key: counter, class: !entry[counter] ? "n dim" : counter === "rate_limited" ? "n warn" : "n" }, formatNumber(entry[counter]))))))))));
}
export function TopView() {
 const top = useTop();
 const namespace = namespaceFilter(route.use());
 const lists = [
  ["Most contended locks", { kind: "Lock", entries: top.data?.contended_locks, counters: ["contended", "waiters"] }],
  ["Busiest locks", { kind: "Lock", entries: top.data?.busiest_locks, counters: ["calls", "contended"] }],
  ["Busiest namespaces", { kind: "Namespace", entries: top.data?.namespaces, counters: ["calls", "contended"] }],
  ["Busiest principals", { kind: "Principal", entries: top.data?.principals, counters: ["calls", "contended", "rate_limited"] }],
 ];
 return (h("section", { class: "list", "aria-label": "Top" },
  h("div", { class: "cards" }, lists.map(([title, table]) => (h(Card, { key: title, title: title, summary: "last minute", poll: top },
   h(TopTable, { ...table }))))),
  h(MissingNodes, { nodes: top.data?.missing_nodes }),
  h("p", { class: "note dim" },
   "Counts are estimates. A contended call is a failed try-lock or a request that had to queue. To slow down a principal, run",
   " ",
   h("code", null, "leasehold rate-limit set PRINCIPAL PER_SECOND"),
   "."),
  h(Command, { subcommand: "top", rest: namespace && `--namespace ${shellQuote(namespace)}`, isClusterWide: true })));
}
