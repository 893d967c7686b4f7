import type { Holder, Lock, LockKey, Locks, Mode, Semaphore } from "./api.js";
import { lockId, WaitGraph } from "./chain.js";
import { useMemo } from "./hooks.js";
import { Fragment, h } from "./preact.js";
import { usePoll, type Poll } from "./poll.js";
import { href, isAllNamespaces, namespaceFilter, namespacesOf, navigate, pageTokens, route } from "./route.js";
import { InNamespace, OtherNamespaces } from "./scope.js";
import { useStableRows } from "./steady.js";
import { StaleNotice, Command, Placeholder, Duration, Text } from "./text.js";
import { capacityOf, formatDraining, formatPermits, formatSlots, formatStoredLimit, shellOperands, slotsOf } from "./words.js";

export const PAGE_SIZE = 100;
const POLL_MS = 3_000;

/** Formats a mode as a suffix such as ` shared` or ` 2 of 5 permits`. Returns an empty string for exclusive mode. */
export function formatMode(request: Mode, semaphore?: Semaphore): string {
  if (request.mode !== "permits") return request.mode === "exclusive" ? "" : ` ${request.mode}`;
  const slots = slotsOf(request);
  return ` ${formatPermits(request, semaphore)}${slots.length ? `, ${formatSlots(slots)}` : ""}`;
}

/** Summarizes a stored limit, and what is draining. */
function StoredLimit({ semaphore }: { semaphore: Semaphore }) {
  const draining = formatDraining(semaphore);
  return (
    <small class="line pool">
      <span class={capacityOf(semaphore) ? "" : "warn"}>{formatStoredLimit(semaphore)}</span>
      {draining && [", ", <span class="warn">{draining}</span>]}
    </small>
  );
}

export const longestWait = (lock: Lock) => Math.max(0, ...lock.waiters.map((waiter) => waiter.waited_ms));

function HeldBy({ lock, fetchedAt }: { lock: Lock; fetchedAt: number }) {
  const first: Holder | undefined = lock.holders[0];
  if (first) {
    const others = lock.holder_count - 1;
    const { semaphore } = lock;
    const shared = semaphore ? formatPermits({ ...first, permits: semaphore.used_permits }, semaphore) : `${first.limit} permits`;
    return (
      <>
        <Text of={first.owner} />
        {others > 0 && <small> and {others} more</small>}
        <small class="line">{others > 0 && first.mode === "permits" ? `sharing ${shared}` : formatMode(first, semaphore)}</small>
      </>
    );
  }
  const reservedMs = lock.reservations?.[0]?.left_ms ?? 0;
  const leftMs = Math.max(lock.delay_left_ms, reservedMs);
  if (!leftMs) return <small>not held</small>;
  return (
    <small>
      {leftMs === reservedMs ? "minimum hold" : "lock delay"}, <Duration ms={leftMs} at={fetchedAt} isCountdown /> left
    </small>
  );
}

/** The name of a lock, prefixed with its namespace when all namespaces are listed. */
export function LockName({ lock }: { lock: LockKey }) {
  return (
    <>
      {isAllNamespaces(route.value) && (
        <small class="tag">
          <Text of={lock.namespace} />
        </small>
      )}{" "}
      <Text of={lock.name} />
    </>
  );
}

interface LockRowProps {
  lock: Lock;
  fetchedAt: number;
  isRemoved: boolean;
  isFirst: boolean;
  /** The root blocker, if it is not the lock's own holder. */
  root: Holder | undefined;
}

function LockRow({ lock, fetchedAt, isRemoved, isFirst, root }: LockRowProps) {
  const isOpen = route.value.lock === lock.name && route.value.namespace === lock.namespace;
  const link = href({ namespace: lock.namespace, lock: lock.name });
  // Leave clicks on the link to the browser, so that it can be opened in a new tab.
  const open = (event: Event) => {
    if (getSelection()?.isCollapsed && !(event.target as Element).closest("a")) location.hash = link;
  };
  return (
    <tr class={isRemoved ? "gone" : ""} aria-current={isOpen} onClick={open}>
      <th scope="row">
        <a href={link} data-row tabIndex={isOpen || isFirst ? 0 : -1}>
          <LockName lock={lock} />
        </a>
      </th>
      <td class="by">
        <HeldBy lock={lock} fetchedAt={fetchedAt} />
        {lock.semaphore && <StoredLimit semaphore={lock.semaphore} />}
        {root && (
          <small class="line root">
            blocked by <Text of={root.owner} />
          </small>
        )}
      </td>
      <td class="n for">{lock.holders[0] && <Duration ms={lock.holders[0].held_ms} at={fetchedAt} />}</td>
      <td class="n count">{lock.waiter_count || ""}</td>
      <td class="n wait">{isRemoved ? "cleared" : lock.waiter_count > 0 && <Duration ms={longestWait(lock)} at={fetchedAt} />}</td>
    </tr>
  );
}

/** One page of locks for the current view, namespace and search. `contended` polls the first page of locks by longest wait. */
export function LockList({ contended }: { contended: Poll<Locks> }) {
  const current = route.use();
  const { view, find } = current;
  const isContendedView = view === "waits";
  const isAll = isAllNamespaces(current);
  const token = pageTokens(current).at(-1);
  const usesSharedPoll = isContendedView && !find && !token;
  const request = {
    ...namespacesOf(current),
    prefix: find,
    longest_wait_first: isContendedView,
    page_size: PAGE_SIZE,
    page_token: token ?? "",
  };
  const ownPoll = usePoll<Locks>("locks", usesSharedPoll ? undefined : request, POLL_MS);
  const { data, fetchedAt, queryKey, error } = usesSharedPoll ? contended : ownPoll;
  const { rows, isOutOfOrder, sort, interactionHandlers } = useStableRows(data?.locks ?? [], lockId, queryKey);
  const waits = useMemo(() => new WaitGraph([{ locks: contended.data?.locks ?? [], fetchedAt: contended.fetchedAt }]), [contended.data]);
  const root = (lock: Lock) => {
    const { links } = waits.chain({ lock, fetchedAt });
    return links.length > 1 ? links.at(-1)!.holder : undefined;
  };
  const order = isContendedView ? `--longest-wait --limit ${PAGE_SIZE}` : isAll && "--all";
  const rest = [isAll && "-A", order, find && shellOperands(find)].filter(Boolean).join(" ");
  return (
    <section class="list" aria-label={isContendedView ? "Contended locks" : "All locks"}>
      <header>
        <h2>{isContendedView ? "Contended locks, longest wait first" : "All locks, by name"}</h2>
        <StaleNotice fetchedAt={fetchedAt} error={error} />
        <button type="button" class={isOutOfOrder ? "sort" : "sort none"} onClick={sort}>
          Re-sort
        </button>
      </header>
      <table {...interactionHandlers} class="locks">
        <thead>
          <tr>
            <th scope="col">Lock</th>
            <th scope="col">Held by</th>
            <th scope="col" class="n for">
              Held for
            </th>
            <th scope="col" class="n">
              Waiters
            </th>
            <th scope="col" class="n wait">
              Longest wait
            </th>
          </tr>
        </thead>
        <tbody>
          {rows.map(({ item, isRemoved }, index) => (
            <LockRow
              key={lockId(item)}
              lock={item}
              fetchedAt={fetchedAt}
              isRemoved={isRemoved}
              isFirst={!index}
              root={isRemoved ? undefined : root(item)}
            />
          ))}
        </tbody>
      </table>
      {!rows.length && <EmptyList isLoaded={!!data} isContendedView={isContendedView} find={find} error={error} />}
      {data && find && !data.locks.some((lock) => lock.name === find) && (
        <p class="note others">
          <a href={href({ lock: find })}>
            Open the lock named exactly <Text of={find} />
          </a>
        </p>
      )}
      <Pagination next={data?.next_page_token} />
      <Command subcommand="ls" rest={rest} isClusterWide={isAll} />
    </section>
  );
}

/** Previous and Next buttons. `next` is the token of the next page, or undefined while the current one is loading. */
export function Pagination({ next }: { next: string | null | undefined }) {
  const pages = pageTokens(route.use());
  const onChange = (tokens: string[]) => navigate({ pages: tokens.join(",") });
  if (!pages.length && !next) return null;
  return (
    <nav class="pages" aria-label="Pages">
      <button type="button" disabled={!pages.length} onClick={() => onChange(pages.slice(0, -1))}>
        Previous
      </button>
      <span>Page {pages.length + 1}</span>
      {/* Stays enabled while a page is loading, so that it keeps the focus. */}
      <button type="button" disabled={!next && next !== undefined} onClick={() => next && onChange([...pages, next])}>
        Next
      </button>
    </nav>
  );
}

function EmptyList({
  isLoaded,
  isContendedView,
  find,
  error,
}: {
  isLoaded: boolean;
  isContendedView: boolean;
  find: string;
  error?: string | undefined;
}) {
  if (!isLoaded) return <Placeholder error={error} />;
  const namespace = namespaceFilter(route.value);
  const qualifier = find ? " with this prefix" : "";
  return (
    <p class="empty">
      {isContendedView ? `No contended locks${qualifier}` : `No locks${qualifier} have holders or waiters`}
      <InNamespace />.{namespace && <OtherNamespaces namespace={namespace} prefix={find} isContendedOnly={isContendedView} />}
      {isContendedView && <a href={href({ view: "locks" })}>Show all locks</a>}
    </p>
  );
}
