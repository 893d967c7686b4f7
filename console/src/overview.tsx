// The first page: which locks are contended, which are held longest, whether the jobs ran, and where the load comes from.

import { call, type Lock, type LockKey, type Locks, type Top, type Tracked } from "./api.js";
import { Card, Columns, LockLink, MissingNodes } from "./card.js";
import { lockId } from "./chain.js";
import { longestWait } from "./list.js";
import { h } from "./preact.js";
import { usePoll, type Poll } from "./poll.js";
import { namespacesOf, route } from "./route.js";
import { InNamespace } from "./scope.js";
import { useStableRows } from "./steady.js";
import { Duration, Text } from "./text.js";
import { TopTable, useTop } from "./top.js";
import { TrackedCard, useTracked } from "./tracked.js";
import { TrendCharts } from "./trends.js";
import { formatNumber, pluralize } from "./words.js";

const ROWS = 5;
const HELD_PAGE_SIZE = 1_000;
const HELD_POLL_MS = 10_000;

/** Locks with waiters come first. The top list adds those that are contended by try-locks, which never queue. */
function ContendedCard({ contended, top }: { contended: Poll<Locks>; top: Top | undefined }) {
  const queued = new Map(contended.data?.locks.map((lock) => [lockId(lock), lock]));
  const recent = new Map(top?.contended_locks.map((entry) => [lockId(entry), entry]));
  const locks = [...new Map<string, LockKey>([...queued, ...recent]).values()].slice(0, ROWS);
  const { rows, interactionHandlers } = useStableRows(locks, lockId, contended.queryKey);
  const waiters = [...queued.values()].reduce((sum, lock) => sum + lock.waiter_count, 0);
  const summary = contended.data?.next_page_token
    ? `waiters on more than ${queued.size} locks`
    : `${pluralize(waiters, "waiter")} on ${pluralize(queued.size, "lock")}`;
  const row = (key: LockKey) => {
    const [lock, calls] = [queued.get(lockId(key)), recent.get(lockId(key))?.contended];
    return (
      <tr key={lockId(key)}>
        <th scope="row">
          <LockLink lock={key} />
        </th>
        <td class={lock ? "n" : "n dim"} data-label="Waiters">
          {lock?.waiter_count ?? 0}
        </td>
        <td class={lock ? "n" : "n dim"} data-label="Longest wait">
          {lock ? <Duration ms={longestWait(lock)} at={contended.fetchedAt} /> : "–"}
        </td>
        <td class={calls ? "n" : "n dim"} data-label="Last minute" title="Failed try-locks and requests that had to queue">
          {calls ? `${formatNumber(calls)}×` : "–"}
        </td>
      </tr>
    );
  };
  return (
    <Card
      title="Contended locks"
      poll={contended}
      summary={waiters ? <b class="warn">{summary}</b> : "no waiters"}
      more={waiters ? "waits" : "top"}
    >
      {rows.length ? (
        <table class="stacked" {...interactionHandlers}>
          <Columns text={["Lock"]} numeric={["Waiters", "Longest wait", "Last minute"]} />
          <tbody>{rows.slice(0, ROWS).map(({ item }) => row(item))}</tbody>
        </table>
      ) : (
        <p class="empty">
          No locks are contended
          <InNamespace />.
        </p>
      )}
    </Card>
  );
}

interface HeldLock extends LockKey {
  owner: string;
  held_ms: number;
  fetchedAt: number;
}

const acquiredAt = (lock: HeldLock) => lock.fetchedAt - lock.held_ms;

function oldestHolders(locks: Lock[], fetchedAt: number): HeldLock[] {
  const oldest = ({ namespace, name, holders }: Lock) => holders.slice(0, 1).map((holder) => ({ ...holder, namespace, name, fetchedAt }));
  return locks.flatMap(oldest);
}

interface LongestHeld {
  locks: HeldLock[];
  heldCount: number;
}

/** Reads every page, because the API cannot sort by hold time. `usePoll` spaces these scans in proportion to their duration. */
async function scanLongestHeld(path: string, body: object, credential?: string, signal?: AbortSignal): Promise<LongestHeld> {
  const result: LongestHeld = { locks: [], heldCount: 0 };
  for (let token: string | null = ""; token !== null; ) {
    const page: Locks = await call<Locks>(path, { ...body, page_token: token }, credential, signal);
    const held = oldestHolders(page.locks, performance.now());
    result.heldCount += held.length;
    result.locks = [...result.locks, ...held].sort((a, b) => acquiredAt(a) - acquiredAt(b)).slice(0, ROWS);
    token = page.next_page_token || null;
  }
  return result;
}

function LongestHeldCard({ contended, tracked }: { contended: Poll<Locks>; tracked: Poll<Tracked> }) {
  const listed = usePoll("locks", { ...namespacesOf(route.use()), page_size: HELD_PAGE_SIZE }, HELD_POLL_MS, { load: scanLongestHeld });
  const trackedHeld = (tracked.data?.locks ?? []).filter((lock) => lock.holders).map((lock) => ({ ...lock, fetchedAt: tracked.fetchedAt }));
  const tooLong = new Set(trackedHeld.filter((lock) => lock.held_too_long).map(lockId));
  // The newest response for a lock replaces the others.
  const contendedHeld = oldestHolders(contended.data?.locks ?? [], contended.fetchedAt);
  const candidates = [...(listed.data?.locks ?? []), ...contendedHeld, ...trackedHeld].sort((a, b) => a.fetchedAt - b.fetchedAt);
  const isTooLong = (lock: HeldLock) => tooLong.has(lockId(lock));
  const held = [...new Map(candidates.map((lock) => [lockId(lock), lock])).values()];
  held.sort((a, b) => +isTooLong(b) - +isTooLong(a) || acquiredAt(a) - acquiredAt(b));
  const { rows, interactionHandlers } = useStableRows(held.slice(0, ROWS), lockId, listed.queryKey);
  const heldCount = Math.max(listed.data?.heldCount ?? 0, held.length);
  const summary = tooLong.size ? <b class="bad">{tooLong.size} held too long</b> : `${pluralize(heldCount, "lock")} held`;
  return (
    <Card title="Longest held" poll={listed} summary={summary} more="locks">
      {rows.length ? (
        <table class="stacked" {...interactionHandlers}>
          <Columns text={["Lock", "Held by"]} numeric={["Held for"]} />
          <tbody>
            {rows.slice(0, ROWS).map(({ item: lock, isRemoved }) => (
              <tr key={lockId(lock)} class={isRemoved ? "gone" : ""}>
                <th scope="row">
                  <LockLink lock={lock} /> {isTooLong(lock) && <span class="badge bad">too long</span>}
                </th>
                <td>
                  <Text of={lock.owner} />
                </td>
                <td class={isTooLong(lock) ? "n bad" : "n"}>
                  <Duration ms={lock.held_ms} at={lock.fetchedAt} />
                </td>
              </tr>
            ))}
          </tbody>
        </table>
      ) : (
        <p class="empty">
          No locks are held
          <InNamespace />.
        </p>
      )}
    </Card>
  );
}

export function Overview({ contended }: { contended: Poll<Locks> }) {
  const top = useTop();
  const tracked = useTracked(5);
  const limited = top.data?.principals.filter((principal) => principal.rate_limited).length;
  const summary = ["last minute", !!limited && <b class="warn"> · {pluralize(limited, "principal")} rate-limited</b>];
  return (
    <section class="list" aria-label="Overview">
      <div class="cards">
        <ContendedCard contended={contended} top={top.data} />
        <LongestHeldCard contended={contended} tracked={tracked} />
        <TrackedCard tracked={tracked} limit={ROWS} />
        <Card title="Load" poll={top} summary={summary} more="top">
          {top.data?.namespaces.length ? (
            <div class="pair">
              <TopTable kind="Namespace" entries={top.data.namespaces.slice(0, ROWS)} counters={["calls"]} />
              <TopTable kind="Principal" entries={top.data.principals.slice(0, ROWS)} counters={["calls"]} />
            </div>
          ) : (
            <p class="empty">No calls in the last minute.</p>
          )}
          <MissingNodes nodes={top.data?.missing_nodes} />
        </Card>
      </div>
      <TrendCharts />
    </section>
  );
}
