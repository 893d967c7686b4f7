import { call, reader, type Locks } from "./api.js";
import { lockId, Waits, type Awaited, type Chain } from "./chain.js";
import { useEffect, useMemo, useRef, useState } from "./hooks.js";
import type { Poll } from "./poll.js";
import { namespacesOf, route } from "./route.js";

const PAGE_SIZE = 1_000;
/** So many pages are looked through for one chain. */
const PAGES_MAX = 20;
const PAUSE_MS = 10_000;

interface Found {
  of: string;
  /** The locks of the chain that the first page may lack. */
  pages: { locks: Locks["locks"]; at: number }[];
  isAll: boolean;
}

/**
 * The chain from a lock to its root. Who has just begun to wait is on none of the first pages, so while a lock is open all pages are looked
 * through.
 */
export function useChain(start: Awaited, top: Poll<Locks>): Chain & { isAll: boolean | undefined } {
  const namespaces = namespacesOf(route.use());
  const [found, setFound] = useState<Found>();
  const latest = useRef(start);
  latest.current = start;
  const of = lockId(start.lock);
  const hasMore = !!top.data?.next_page_token;
  useEffect(() => {
    if (!hasMore) return;
    const ended = new AbortController();
    let timer = 0;
    const search = async () => {
      const began = performance.now();
      const pages: Found["pages"] = [];
      let token: string | null = "";
      while (token !== null && pages.length < PAGES_MAX) {
        const wanted = { ...namespaces, longest_wait_first: true, page_size: PAGE_SIZE, page_token: token };
        const page: Locks = await call<Locks>("locks", wanted, reader.value, ended.signal);
        pages.push({ locks: page.locks, at: performance.now() });
        token = page.next_page_token || null;
      }
      const { lock, at } = latest.current;
      const { links } = new Waits([{ locks: [lock], at }, ...pages]).chain(latest.current);
      if (ended.signal.aborted) return began;
      setFound({ of, pages: links.slice(1).map(({ lock, at }) => ({ locks: [lock], at })), isAll: token === null });
      return began;
    };
    const repeat = async () => {
      // The polls tell when a node does not answer.
      const began = document.hidden ? 0 : await search().catch(() => 0);
      const pause = Math.max(PAUSE_MS, began && 9 * (performance.now() - began));
      if (!ended.signal.aborted) timer = setTimeout(repeat, pause);
    };
    repeat();
    return () => {
      clearTimeout(timer);
      ended.abort();
    };
  }, [namespaces.namespace, of, hasMore]);
  const deep = hasMore && found?.of === of ? found : undefined;
  const waits = useMemo(() => {
    const first = { locks: top.data?.locks ?? [], at: top.at };
    return new Waits([{ locks: [start.lock], at: start.at }, first, ...(deep?.pages ?? [])]);
  }, [start.lock, top.data, deep]);
  return { ...waits.chain(start), isAll: hasMore ? deep?.isAll : true };
}
