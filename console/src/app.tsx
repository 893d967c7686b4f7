import { locked, reader, type Cluster, type Locks } from "./api.js";
import { ClusterView, Health } from "./cluster.js";
import { useEffect, useLayoutEffect, useState } from "./hooks.js";
import { Keys, VIEWS } from "./keys.js";
import { List, PAGE_SIZE } from "./list.js";
import { LockPanel } from "./lock.js";
import { h, render } from "./preact.js";
import { usePoll, type Poll } from "./poll.js";
import { Roots } from "./root.js";
import { go, href, isAllNamespaces, namespacesOf, replace, route } from "./route.js";
import { SessionsView } from "./sessions.js";
import { plain } from "./words.js";

const POLL_MS = 3_000;

/** Asks for a token, once the cluster lets nobody read without one. */
function Gate({ why }: { why: string }) {
  const [token, setToken] = useState("");
  const open = (event: Event) => {
    event.preventDefault();
    reader.keep(token.trim());
    locked.value = "";
  };
  return (
    <form class="gate" onSubmit={open}>
      <h2>Access token required</h2>
      <p class="dim">{why}</p>
      <label>
        <span>Access token (kept until you close this tab)</span>
        <input type="password" required autofocus autocomplete="off" value={token} onInput={(e) => setToken(e.currentTarget.value)} />
      </label>
      <button>Sign in</button>
    </form>
  );
}

/** Finds locks by how their names begin. Enter opens the lock with exactly this name, also one that nobody holds. */
function Find() {
  const { view, find } = route.use();
  const [text, setText] = useState(find);
  useEffect(() => setText(find), [find]);
  useEffect(() => {
    if (text === find) return;
    const timer = setTimeout(() => replace({ find: text, ...(view !== "waits" && { view: "locks" as const }) }), 150);
    return () => clearTimeout(timer);
  }, [text]);
  const open = (event: Event) => {
    event.preventDefault();
    if (text) go({ lock: text });
  };
  return (
    <form role="search" onSubmit={open}>
      <input
        id="find"
        type="search"
        placeholder="Find a lock"
        aria-label="Find locks by name prefix"
        autocomplete="off"
        spellcheck={false}
        maxLength={512}
        value={text}
        onInput={(e) => setText(e.currentTarget.value)}
      />
      <kbd>/</kbd>
    </form>
  );
}

function Namespace() {
  const { namespace } = route.use();
  const [text, setText] = useState(namespace);
  useLayoutEffect(() => setText(namespace), [namespace]);
  const change = (typed: string) => {
    const name = typed.trim() || "default";
    setText(name);
    if (name !== namespace) go({ namespace: name, scope: "", lock: "", find: "" });
  };
  return (
    <label class="namespace">
      <span>Namespace</span>
      <input
        value={text}
        maxLength={128}
        autocomplete="off"
        spellcheck={false}
        onInput={(e) => setText(e.currentTarget.value)}
        onChange={(e) => change(e.currentTarget.value)}
      />
    </label>
  );
}

/** A key for what must begin anew when one of these changes. */
const keyOf = (...parts: string[]) => JSON.stringify(parts);

/** What a token lets see. It is not there while another one is asked for, so nothing stays that the one before let see. */
function Seen({ cluster }: { cluster: Poll<Cluster> }) {
  const shown = route.use();
  const { view, namespace, find, lock } = shown;
  const listed = isAllNamespaces(shown) ? "" : namespace;
  const isOfLocks = view === "waits" || view === "locks";
  const top = usePoll<Locks>(
    "locks",
    isOfLocks || lock ? { ...namespacesOf(shown), longest_wait_first: true, page_size: PAGE_SIZE } : undefined,
    POLL_MS,
  );
  return (
    <main class={isOfLocks || lock ? "two" : ""}>
      {view === "cluster" ? (
        <ClusterView cluster={cluster} />
      ) : view === "sessions" ? (
        <SessionsView key={namespace} />
      ) : (
        <List key={keyOf(view, listed, find)} top={top} />
      )}
      {lock ? (
        <LockPanel key={keyOf(namespace, lock)} namespace={namespace} name={lock} top={top} />
      ) : (
        isOfLocks && <Roots key={keyOf(listed, find)} top={top} />
      )}
    </main>
  );
}

function App() {
  const { view, lock } = route.use();
  const why = locked.use();
  const cluster = usePoll<Cluster>("cluster", {}, POLL_MS);
  useEffect(() => {
    document.title = lock ? `${plain(lock)} – Leasehold` : "Leasehold";
  }, [lock]);
  return (
    <div class={lock ? "app open" : "app"}>
      <header class="head">
        <h1>Leasehold</h1>
        <Health cluster={cluster} />
        <Namespace />
        <Find />
        <nav aria-label="Views">
          {VIEWS.map(([name, title]) => (
            <a key={name} href={href({ view: name, lock: "" })} aria-current={name === view ? "page" : undefined}>
              {title}
            </a>
          ))}
        </nav>
      </header>
      {why ? (
        <main>
          <Gate why={why} />
        </main>
      ) : (
        <Seen cluster={cluster} />
      )}
      <Keys />
    </div>
  );
}

render(<App />, document.getElementById("page")!);
