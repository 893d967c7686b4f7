// Building blocks of the summary pages.

import type { Cluster, LockKey } from "./api.js";
import { useContext } from "./hooks.js";
import { LockName } from "./list.js";
import { createContext, h, type ComponentChildren } from "./preact.js";
import type { Poll } from "./poll.js";
import { href, type View } from "./route.js";
import { Placeholder, StaleNotice } from "./text.js";

interface CardProps {
  title: string;
  /** The children are hidden until this poll has data. */
  poll: Poll<unknown>;
  summary?: ComponentChildren;
  /** The view with the full list. */
  more?: View;
  children: ComponentChildren;
}

export function Card({ title, poll, summary, more, children }: CardProps) {
  return (
    <section class="card" aria-label={title}>
      <header>
        <h2>{title}</h2>
        <span class="dim">{!!poll.data && summary}</span>
        {more && (
          <a href={href({ view: more, lock: "", find: "" })} aria-label={`View all: ${title}`}>
            View all
          </a>
        )}
      </header>
      <StaleNotice fetchedAt={poll.fetchedAt} error={poll.error} />
      {poll.data ? children : <Placeholder error={poll.error} />}
    </section>
  );
}

/** A header row with text columns followed by right-aligned numeric columns. */
export function Columns({ text, numeric = [] }: { text: string[]; numeric?: string[] }) {
  return (
    <thead>
      <tr>
        {[...text, ...numeric].map((heading, index) => (
          <th key={heading} scope="col" class={index < text.length ? "" : "n"}>
            {heading}
          </th>
        ))}
      </tr>
    </thead>
  );
}

export function LockLink({ lock }: { lock: LockKey }) {
  return (
    <a class="name" data-row href={href({ namespace: lock.namespace, lock: lock.name })}>
      <LockName lock={lock} />
    </a>
  );
}

/** The latest status of the cluster. */
export const ClusterContext = createContext<Cluster | undefined>(undefined);

function missingReason(id: number, cluster: Cluster | undefined): string {
  const node = cluster?.nodes.find((node) => node.id === id);
  if (node && !node.up) return "unreachable";
  // Only a very old node reports no version.
  const isOlder = node && cluster && (node.version ?? "").localeCompare(cluster.version, "en", { numeric: true }) < 0;
  return isOlder ? "older version" : "no response in time";
}

export function MissingNodes({ nodes = [] }: { nodes: number[] | undefined }) {
  const cluster = useContext(ClusterContext);
  if (!nodes.length) return null;
  return <p class="note warn">Calls to {nodes.map((id) => `node ${id} (${missingReason(id, cluster)})`).join(", ")} are not included.</p>;
}
