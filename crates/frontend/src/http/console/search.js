// @generated from console/src by console/build.js. Do not edit.
import { call, readCredential } from "./api.js";
import { lockId, WaitGraph } from "./chain.js";
import { useEffect, useMemo, useRef, useState } from "./hooks.js";
import { namespacesOf, route } from "./route.js";
const PAGE_SIZE = 1_000;
const PAGES_MAX = 20;
const SEARCH_INTERVAL_MS = 10_000;
export function useChain(start, contended) {
 const namespaces = namespacesOf(route.use());
 const [found, setFound] = useState();
 const latest = useRef(start);
 latest.current = start;
 const startId = lockId(start.lock);
 const hasMore = !!contended.data?.next_page_token;
 useEffect(() => {
  if (!hasMore)
   return;
  const controller = new AbortController();
  let timer = 0;
  const search = async () => {
   const startedAt = performance.now();
   const pages = [];
   let token = "";
   while (token !== null && pages.length < PAGES_MAX) {
    const request = { ...namespaces, longest_wait_first: true, page_size: PAGE_SIZE, page_token: token };
    const page = await call("locks", request, readCredential.value, controller.signal);
    pages.push({ locks: page.locks, fetchedAt: performance.now() });
    token = page.next_page_token || null;
   }
   const { lock, fetchedAt } = latest.current;
   const { links } = new WaitGraph([{ locks: [lock], fetchedAt }, ...pages]).chain(latest.current);
   if (controller.signal.aborted)
    return startedAt;
   setFound({ startId, pages: links.slice(1).map(({ lock, fetchedAt }) => ({ locks: [lock], fetchedAt })), isComplete: token === null });
   return startedAt;
  };
  const repeat = async () => {
   const startedAt = document.hidden ? 0 : await search().catch(() => 0);
   const delayMs = Math.max(SEARCH_INTERVAL_MS, startedAt && 9 * (performance.now() - startedAt));
   if (!controller.signal.aborted)
    timer = setTimeout(repeat, delayMs);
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
