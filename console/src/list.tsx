import type { Holder, Lock, Locks } from "./api.js";
import { lockId, Waits } from "./chain.js";
import { useMemo, useState } from "./hooks.js";
import { Fragment, h } from "./preact.js";
import { usePoll, type Poll } from "./poll.js";
import { go, href, isAllNamespaces, namespacesOf, route } from "./route.js";
import { useSteady } from "./steady.js";
import { Age, Command, NoAnswer, Span, Text } from "./text.js";
import { operands } from "./words.js";

export const PAGE_SIZE = 100;
const POLL_MS = 3_000;

/** ` shared`, ` 2 of 5 permits`; nothing for an exclusive holder. */
export function modeText({ mode, permits, limit }: { mode: string; permits?: number; limit?: number }): string {
  return mode === "exclusive" ? "" : mode === "permits" ? ` ${permits} of ${limit} permits` : ` ${mode}`;
}

export const longestWait = (lock: Lock) => Math.max(0, ...lock.waiters.map((waiter) => waiter.waited_ms));

function HeldBy({ lock, at }: { lock: Lock; at: number }) {
  const first: Holder | undefined = lock.holders[0];
  if (first) {
    const others = lock.holder_count - 1;
    return (
      <>
        <Text of={first.owner} />
        <small>
          {modeText(first)}
          {others > 0 && ` and ${others} more`}
        </small>
      </>
    );
  }
  if (!lock.delay_left_ms) return <small>not held</small>;
  return (
    <small>
      lock delay, <Span ms={lock.delay_left_ms} at={at} isLeft /> left
    </small>
  );
}

/** The name of a lock, after its namespace if several are listed. */
export function LockName({ lock }: { lock: Lock }) {
  return (
    <>
      {isAllNamespaces(route.value) && (
        <small class="tag">
          <Text of={lock.namespace} />
        </small>
      )}
      <Text of={lock.name} />
    </>
  );
}

interface Listed {
  lock: Lock;
  at: number;
  isGone: boolean;
  isFirst: boolean;
  /** Who is at the root of the chain, if that is another one than the holder. */
  root: Holder | undefined;
}

function LockRow({ lock, at, isGone, isFirst, root }: Listed) {
  const isOpen = route.value.lock === lock.name && route.value.namespace === lock.namespace;
  const link = href({ namespace: lock.namespace, lock: lock.name });
  // The link itself can also open another tab.
  const open = (event: Event) => {
    if (getSelection()?.isCollapsed && !(event.target as Element).closest("a")) location.hash = link;
  };
  return (
    <tr class={isGone ? "gone" : ""} aria-current={isOpen} onClick={open}>
      <th scope="row">
        <a href={link} data-row tabIndex={isOpen || isFirst ? 0 : -1}>
          <LockName lock={lock} />
        </a>
      </th>
      <td class="by">
        <HeldBy lock={lock} at={at} />
      </td>
      <td class="n for">{lock.holders[0] && <Span ms={lock.holders[0].held_ms} at={at} />}</td>
      <td class="n count">{lock.waiter_count || ""}</td>
      <td class="n wait">{isGone ? "cleared" : lock.waiter_count > 0 && <Span ms={longestWait(lock)} at={at} />}</td>
      <td class="root">{root && <Text of={root.owner} />}</td>
    </tr>
  );
}

/** A page of locks, of one view, namespace and search. `top` has the first page of those that are waited for the longest. */
export function List({ top }: { top: Poll<Locks> }) {
  const shown = route.use();
  const { view, find } = shown;
  const isWaits = view === "waits";
  const isAll = isAllNamespaces(shown);
  const [pages, setPages] = useState<string[]>([]);
  const token = pages.at(-1);
  const isTop = isWaits && !find && !token;
  const wanted = { ...namespacesOf(shown), prefix: find, longest_wait_first: isWaits, page_size: PAGE_SIZE, page_token: token ?? "" };
  const own = usePoll<Locks>("locks", isTop ? undefined : wanted, POLL_MS);
  const { data, at, of, error } = isTop ? top : own;
  const { rows, hasMoved, sort, reading } = useSteady(data?.locks ?? [], lockId, of);
  const waits = useMemo(() => new Waits([{ locks: top.data?.locks ?? [], at: top.at }]), [top.data]);
  const root = (lock: Lock) => {
    const { links } = waits.chain({ lock, at });
    return links.length > 1 ? links.at(-1)!.holder : undefined;
  };
  const flag = isAll ? "--all-namespaces" : "--longest-wait";
  const rest = isWaits ? `${flag} --limit ${PAGE_SIZE}${find && ` ${operands(find)}`}` : find && operands(find);
  return (
    <section class="list" aria-label={isWaits ? "Contended locks" : "All locks"}>
      <header>
        <h2>{isWaits ? "Contended locks, longest wait first" : "All locks, by name"}</h2>
        <Age at={at} error={error} />
        <button type="button" class={hasMoved ? "sort" : "sort none"} onClick={sort}>
          Re-sort
        </button>
        {isWaits && (
          <label class="scope">
            <input type="checkbox" checked={isAll} onChange={() => go({ scope: isAll ? "" : "all" })} /> All namespaces
          </label>
        )}
      </header>
      <table {...reading} class={isAll ? "locks all" : "locks"}>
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
            <th scope="col" class="root">
              Blocked by
            </th>
          </tr>
        </thead>
        <tbody>
          {rows.map(({ item, isGone }, index) => (
            <LockRow key={lockId(item)} lock={item} at={at} isGone={isGone} isFirst={!index} root={isGone ? undefined : root(item)} />
          ))}
        </tbody>
      </table>
      {!rows.length && <Empty isAnswered={!!data} isWaits={isWaits} find={find} error={error} />}
      <Pages pages={pages} next={data?.next_page_token} onTurn={setPages} />
      <Command verb="ls" rest={rest} isClusterWide={isAll} />
    </section>
  );
}

/** Leads through pages. Each has a token, which the page before tells. */
export function Pages({ pages, next, onTurn }: { pages: string[]; next: string | null | undefined; onTurn: (pages: string[]) => void }) {
  if (!pages.length && !next) return null;
  return (
    <nav class="pages" aria-label="Pages">
      <button type="button" disabled={!pages.length} onClick={() => onTurn(pages.slice(0, -1))}>
        Previous
      </button>
      <span>Page {pages.length + 1}</span>
      {/* While a page is asked for, the button keeps the focus. */}
      <button type="button" disabled={!next && next !== undefined} onClick={() => next && onTurn([...pages, next])}>
        Next
      </button>
    </nav>
  );
}

function Empty({ isAnswered, isWaits, find, error }: { isAnswered: boolean; isWaits: boolean; find: string; error?: string | undefined }) {
  if (!isAnswered) return <NoAnswer error={error} />;
  const which = find ? " with this prefix" : "";
  return (
    <p class="empty">
      {isWaits ? `No contended locks${which}.` : `No locks${which} have holders or waiters.`}
      {isWaits && <a href={href({ view: "locks" })}>Show all locks</a>}
      {find && (
        <>
          {" "}
          Press Enter to open the lock <Text of={find} />.
        </>
      )}
    </p>
  );
}
