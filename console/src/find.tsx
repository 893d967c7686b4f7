import { call, type LockKey, type Locks, type Tracked } from "./api.js";
import { useEffect, useRef, useState } from "./hooks.js";
import { h } from "./preact.js";
import { namespaceFilter, namespacesOf, navigate, replaceRoute, route } from "./route.js";

const TYPING_PAUSE_MS = 150;

/**
 * Returns the lock that Enter opens: the one named `text`, or else the only one that starts with it. Without any match, it is the free lock
 * of that name, which may have a history. With several, the user must choose.
 */
async function findLock(text: string): Promise<LockKey | undefined> {
  const { namespace } = route.value;
  // Ignore errors here, because the detail panel reports them.
  const [listed, tracked] = await Promise.all([
    call<Locks>("locks", { ...namespacesOf(route.value), prefix: text }).catch(() => undefined),
    call<Tracked>("tracked", { namespace: namespaceFilter(route.value) }).catch(() => undefined),
  ]);
  const matches = listed?.locks ?? [];
  const exact = [...matches, ...(tracked?.locks ?? [])].filter((lock) => lock.name === text);
  if (exact.length) return exact.find((lock) => lock.namespace === namespace) ?? exact[0];
  return matches.length > 1 ? undefined : (matches[0] ?? { namespace, name: text });
}

/** Lists the locks that start with `text`. It closes the detail panel, which covers the list on a narrow screen. */
function showResults(text: string): void {
  const { view, find, lock } = route.value;
  const isListShown = (view === "waits" || view === "locks") && !lock;
  // A search gets one history entry, however many keys it takes, so that Back returns to the page before it.
  const go = find && isListShown ? replaceRoute : navigate;
  go({ find: text, lock: "", view: view === "waits" ? view : "locks" });
}

export function SearchBox() {
  const { find } = route.use();
  const [text, setText] = useState(find);
  const timer = useRef(0);
  useEffect(() => setText(find), [find]);
  const edit = (text: string) => {
    setText(text);
    clearTimeout(timer.current);
    timer.current = setTimeout(() => showResults(text), TYPING_PAUSE_MS);
  };
  const open = async (event: Event) => {
    event.preventDefault();
    clearTimeout(timer.current);
    showResults(text);
    const lock = text && (await findLock(text));
    if (lock && route.value.find === text) navigate({ namespace: lock.namespace, lock: lock.name });
  };
  return (
    <form role="search" onSubmit={open}>
      <input
        id="find"
        type="search"
        placeholder="Lock name prefix"
        aria-label="Find locks by name prefix"
        autocomplete="off"
        spellcheck={false}
        maxLength={512}
        value={text}
        onInput={(e) => edit(e.currentTarget.value)}
      />
      <kbd>/</kbd>
    </form>
  );
}
