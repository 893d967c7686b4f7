import type { Locks } from "./api.js";
import { countBlocked, lockId, WaitGraph, type LockSnapshot, type Link } from "./chain.js";
import { Events } from "./events.js";
import { useMemo } from "./hooks.js";
import { LockName } from "./list.js";
import { Fragment, h } from "./preact.js";
import type { Poll } from "./poll.js";
import { href, isAllNamespaces, route } from "./route.js";
import { useChain } from "./search.js";
import { useStableRows } from "./steady.js";
import { Duration, Text } from "./text.js";
import { pluralize } from "./words.js";

/** Maximum number of root blockers shown. */
const ROOTS_MAX = 10;

function HeldLock({ link: { lock, holder }, isOpen }: { link: Link; isOpen?: boolean }) {
  const name = <LockName lock={lock} />;
  return (
    <>
      {holder ? "holds" : "on"} {isOpen ? name : <a href={href({ namespace: lock.namespace, lock: lock.name })}>{name}</a>}
    </>
  );
}

/** Shows the chain from a lock's waiters to the root blocker. */
export function BlockingChain({ start, contended }: { start: LockSnapshot; contended: Poll<Locks> }) {
  const { links, isCycle, isComplete } = useChain(start, contended);
  const first = start.lock.waiters.find((waiter) => !waiter.oversized);
  const count = countBlocked(start.lock);
  return (
    <>
      <h3>Blocking chain</h3>
      <ol class="chain">
        <li>
          {first && <Text of={first.owner} />}
          <small>{count > 1 ? ` and ${count - 1} more are blocked by` : " is blocked by"}</small>
        </li>
        {links.map((link, index) => {
          const isRoot = index === links.length - 1 && !isCycle;
          return (
            <li key={lockId(link.lock)} class={isRoot ? "at-root" : ""}>
              {link.holder ? (
                <Text of={link.holder.owner} />
              ) : link.lock.delay_left_ms ? (
                "a lock delay"
              ) : link.lock.reservations ? (
                "a minimum hold"
              ) : (
                "the queue"
              )}
              {isRoot && link.holder && <mark>root blocker</mark>}{" "}
              <small>
                <HeldLock link={link} isOpen={!index} />
                {isRoot && link.holder && (
                  <>
                    {" for "}
                    <Duration ms={link.holder.held_ms} at={link.fetchedAt} />
                  </>
                )}
                {!isRoot && (link.isMatchedByOwner ? "; a client with the same owner name is blocked by" : " and is blocked by")}
              </small>
            </li>
          );
        })}
      </ol>
      {isCycle && <p class="bad">Deadlock. Force-release one of these locks to break it.</p>}
      {isComplete === undefined && <p class="dim">Checking the remaining locks…</p>}
      {isComplete === false && <p class="dim">Based on the 20,000 longest waits.</p>}
    </>
  );
}

/** Lists the root blockers, sorted by the number of waiters that they block. */
export function TopBlockers({ contended }: { contended: Poll<Locks> }) {
  const current = route.use();
  const roots = useMemo(() => {
    const pages = [{ locks: contended.data?.locks ?? [], fetchedAt: contended.fetchedAt }];
    const waits = new WaitGraph(pages);
    const found = new Map<string, { link: Link; waiting: number }>();
    for (const lock of pages[0]!.locks) {
      const link = waits.chain({ lock, fetchedAt: contended.fetchedAt }).links.at(-1)!;
      const blocked = countBlocked(lock);
      if (!link.holder || !blocked) continue;
      const root = found.get(link.holder.token) ?? { link, waiting: 0 };
      root.waiting += blocked;
      found.set(link.holder.token, root);
    }
    return [...found.values()].sort((one, other) => other.waiting - one.waiting).slice(0, ROOTS_MAX);
  }, [contended.data]);
  const { rows, interactionHandlers } = useStableRows(roots, ({ link }) => link.holder!.token, contended.queryKey);
  // A lock can have waiters without a blocking holder, for example while it is paused.
  const subject = contended.data?.locks.length ? "No holder blocks a waiter" : "Nothing is blocked";
  const emptyTitle = isAllNamespaces(current) ? subject : `${subject} in this namespace`;
  return (
    <aside class="panel roots" aria-labelledby="roots">
      <h2 id="roots">{rows.length || !contended.data ? "Top blockers" : emptyTitle}</h2>
      <ol class="chain" {...interactionHandlers}>
        {rows.map(({ item: { link, waiting }, isRemoved }) => (
          <li key={link.holder!.token} class={isRemoved ? "at-root gone" : "at-root"}>
            <span>
              <Text of={link.holder!.owner} />{" "}
              <small>
                <HeldLock link={link} />
              </small>
            </span>
            <small>{pluralize(waiting, "waiter")}</small>
          </li>
        ))}
      </ol>
      <p class="dim">
        Open a lock to see its queue and history, or to force-release it. <span class="of-keys">Press ? for keyboard shortcuts.</span>
      </p>
      {contended.data && !isAllNamespaces(current) && <Events namespace={current.namespace} prefix={current.find} />}
    </aside>
  );
}
