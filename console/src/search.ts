import { call, readCredential, type Locks } from "./api.js";
import { lockId, WaitGraph, type LockSnapshot, type Chain } from "./chain.js";
import { useEffect, useMemo, useRef, useState } from "./hooks.js";
import type { Poll } from "./poll.js";
import { namespacesOf, route } from "./route.js";

const PAGE_SIZE = 1_000;
/** Maximum number of pages scanned for one chain. */
const PAGES_MAX = 20;
const SEARCH_INTERVAL_MS = 10_000;

interface SearchResult {
  startId: string;
  /** The chain's locks, which may be missing from the first page. */
  pages: { locks: Locks["locks"]; fetchedAt: number }[];
  isComplete: boolean;
}

/**
 * Returns the chain from a lock to its root blocker. Pages are sorted by longest wait, so a recent wait may be on any of them. The
 * remaining pages are therefore scanned periodically while the detail panel is open.
 */
export function useChain(start: LockSnapshot, contended: Poll<Locks>): Chain & { isComplete: boolean | undefined } {
  const namespaces = namespacesOf(route.use());
  const [found, setFound] = useState<SearchResult>();
  const latest = useRef(start);
  latest.current = start;
  const startId = lockId(start.lock);
  const hasMore = !!contended.data?.next_page_token;
  useEffect(() => {
    if (!hasMore) return;
    const controller = new AbortController();
    let timer = 0;
    const search = async () => {
      const startedAt = performance.now();
      const pages: SearchResult["pages"] = [];
      let token: string | null = "";
      while (token !== null && pages.length < PAGES_MAX) {
        const request = { ...namespaces, longest_wait_first: true, page_size: PAGE_SIZE, page_token: token };
        const page: Locks = await call<Locks>("locks", request, readCredential.value, controller.signal);
        pages.push({ locks: page.locks, fetchedAt: performance.now() });
        token = page.next_page_token || null;
      }
      const { lock, fetchedAt } = latest.current;
      const { links } = new WaitGraph([{ locks: [lock], fetchedAt }, ...pages]).chain(latest.current);
      if (controller.signal.aborted) return startedAt;
      setFound({ startId, pages: links.slice(1).map(({ lock, fetchedAt }) => ({ locks: [lock], fetchedAt })), isComplete: token === null });
      return startedAt;
    };
    const repeat = async () => {
      // Ignore errors here, because the regular polls report them.
      const startedAt = document.hidden ? 0 : await search().catch(() => 0);
      const delayMs = Math.max(SEARCH_INTERVAL_MS, startedAt && 9 * (performance.now() - startedAt));
      if (!controller.signal.aborted) timer = setTimeout(repeat, delayMs);
    };
    repeat();
    return () => {
      clearTimeout(timer);
      controller.abort();
    };
  }, [namespaces.namespace, startId, hasMore]);
  const searched = hasMore && found?.startId === startId ? found : undefined;
  const waits = useMemo(() => {
    const first = { locks: contended.data?.locks ?? [], fetchedAt: contended.fetchedAt };
    return new WaitGraph([{ locks: [start.lock], fetchedAt: start.fetchedAt }, first, ...(searched?.pages ?? [])]);
  }, [start.lock, contended.data, searched]);
  return { ...waits.chain(start), isComplete: hasMore ? searched?.isComplete : true };
}
