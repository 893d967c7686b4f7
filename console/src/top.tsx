import type { Top, TopEntry } from "./api.js";
import { Card, Columns, LockLink, MissingNodes } from "./card.js";
import { lockId } from "./chain.js";
import { h } from "./preact.js";
import { FAN_OUT_POLL_MS, usePoll } from "./poll.js";
import { href, namespaceFilter, route } from "./route.js";
import { Command, Text } from "./text.js";
import { formatNumber, shellQuote } from "./words.js";

const HEADINGS = { calls: "Calls", contended: "Contended", rate_limited: "Rate-limited", waiters: "Waiters" };
type Counter = keyof typeof HEADINGS;

const LABELS = {
  Lock: (entry: TopEntry) => <LockLink lock={entry} />,
  Namespace: ({ namespace }: TopEntry) => (
    <a href={href({ namespace, scope: "", lock: "" })}>
      <Text of={namespace} />
    </a>
  ),
  Principal: ({ name }: TopEntry) => <Text of={name} />,
};

export const useTop = () => usePoll<Top>("top", { namespace: namespaceFilter(route.use()), limit: 10 }, FAN_OUT_POLL_MS);

interface TopTableProps {
  kind: keyof typeof LABELS;
  entries: TopEntry[] | undefined;
  /** The first counter is also drawn as a bar. */
  counters: [Counter, ...Counter[]];
}

export function TopTable({ kind, entries = [], counters }: TopTableProps) {
  if (!entries.length) return <p class="empty">No {kind.toLowerCase()}s to show for the last minute.</p>;
  const max = Math.max(1, ...entries.map((entry) => entry[counters[0]]));
  return (
    <table>
      <Columns text={[kind]} numeric={counters.map((counter) => HEADINGS[counter])} />
      <tbody>
        {entries.map((entry) => (
          <tr key={lockId(entry)}>
            <th scope="row" class="share" style={{ "--share": `${(100 * entry[counters[0]]) / max}%` }}>
              {LABELS[kind](entry)}
            </th>
            {counters.map((counter) => (
              <td key={counter} class={!entry[counter] ? "n dim" : counter === "rate_limited" ? "n warn" : "n"}>
                {formatNumber(entry[counter])}
              </td>
            ))}
          </tr>
        ))}
      </tbody>
    </table>
  );
}

export function TopView() {
  const top = useTop();
  const namespace = namespaceFilter(route.use());
  const lists: [string, TopTableProps][] = [
    ["Most contended locks", { kind: "Lock", entries: top.data?.contended_locks, counters: ["contended", "waiters"] }],
    ["Busiest locks", { kind: "Lock", entries: top.data?.busiest_locks, counters: ["calls", "contended"] }],
    ["Busiest namespaces", { kind: "Namespace", entries: top.data?.namespaces, counters: ["calls", "contended"] }],
    ["Busiest principals", { kind: "Principal", entries: top.data?.principals, counters: ["calls", "contended", "rate_limited"] }],
  ];
  return (
    <section class="list" aria-label="Top">
      <div class="cards">
        {lists.map(([title, table]) => (
          <Card key={title} title={title} summary="last minute" poll={top}>
            <TopTable {...table} />
          </Card>
        ))}
      </div>
      <MissingNodes nodes={top.data?.missing_nodes} />
      <p class="note dim">
        Counts are estimates. A contended call is a failed try-lock or a request that had to queue. To slow down a principal, run{" "}
        <code>leasehold rate-limit set PRINCIPAL PER_SECOND</code>.
      </p>
      <Command subcommand="top" rest={namespace && `--namespace ${shellQuote(namespace)}`} isClusterWide />
    </section>
  );
}
