import { call, reader } from "./api.js";
import { lockId, Waits } from "./chain.js";
import { useEffect, useMemo, useRef, useState } from "./hooks.js";
import { namespacesOf, route } from "./route.js";
const PAGE_SIZE = 1_000;
const PAGES_MAX = 20;
const PAUSE_MS = 10_000;
export function useChain(start, top) {
 const namespaces = namespacesOf(route.use());
 const [found, setFound] = useState();
 const latest = useRef(start);
 latest.current = start;
 const of = lockId(start.lock);
 const hasMore = !!top.data?.next_page_token;
 useEffect(() => {
  if (!hasMore)
   return;
  const ended = new AbortController();
  let timer = 0;
  const search = async () => {
   const began = performance.now();
   const pages = [];
   let token = "";
   while (token !== null && pages.length < PAGES_MAX) {
    const wanted = { ...namespaces, longest_wait_first: true, page_size: PAGE_SIZE, page_token: token };
    const page = await call("locks", wanted, reader.value, ended.signal);
    pages.push({ locks: page.locks, at: performance.now() });
    token = page.next_page_token || null;
   }
   const { lock, at } = latest.current;
   const { links } = new Waits([{ locks: [lock], at }, ...pages]).chain(latest.current);
   if (ended.signal.aborted)
    return began;
   setFound({ of, pages: links.slice(1).map(({ lock, at }) => ({ locks: [lock], at })), isAll: token === null });
   return began;
  };
  const repeat = async () => {
   const began = document.hidden ? 0 : await search().catch(() => 0);
   const pause = Math.max(PAUSE_MS, began && 9 * (performance.now() - began));
   if (!ended.signal.aborted)
    timer = setTimeout(repeat, pause);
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
