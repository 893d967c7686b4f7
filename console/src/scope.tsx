// Completes a "nothing found" message with the namespace that was searched, and with other namespaces that have a match.

import type { Locks } from "./api.js";
import { Fragment, h } from "./preact.js";
import { usePoll } from "./poll.js";
import { href, namespaceFilter, route } from "./route.js";
import { Text } from "./text.js";

const PAGE_SIZE = 100;
const POLL_MS = 10_000;
const NAMES_MAX = 5;

/** Renders " in namespace NAME", or nothing if the page shows all namespaces. */
export function InNamespace({ name }: { name?: string }) {
  const selected = namespaceFilter(route.use());
  const namespace = name ?? selected;
  if (!namespace) return null;
  return (
    <>
      {" in namespace "}
      <Text of={namespace} />
    </>
  );
}

interface OtherNamespacesProps {
  /** The namespace that was searched. */
  namespace: string;
  prefix: string;
  /** Matches only the lock whose name is `prefix`. */
  isExact?: boolean;
  isContendedOnly?: boolean;
}

/** Links to the other readable namespaces that have a matching lock. */
export function OtherNamespaces({ namespace, prefix, isExact = false, isContendedOnly = false }: OtherNamespacesProps) {
  const request = { all_namespaces: true, prefix, longest_wait_first: isContendedOnly, page_size: PAGE_SIZE };
  const { data } = usePoll<Locks>("locks", request, POLL_MS);
  const matches = (data?.locks ?? []).filter((lock) => lock.namespace !== namespace && (!isExact || lock.name === prefix));
  const names = [...new Set(matches.map((lock) => lock.namespace))];
  const hasMore = names.length > NAMES_MAX || !!data?.next_page_token;
  if (!names.length && !hasMore) return null;
  return (
    <span class="others">
      {!!names.length && (isExact ? " A lock with this name is in:" : " There are some in:")}
      {names.slice(0, NAMES_MAX).map((name) => (
        <a key={name} href={href({ namespace: name })}>
          <Text of={name} />
        </a>
      ))}
      {hasMore && <a href={href({ view: "locks", scope: "all", find: prefix, lock: "" })}>Search all namespaces</a>}
    </span>
  );
}
