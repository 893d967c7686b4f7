import { isOriginRejected, signInReason, type Cluster, type Locks } from "./api.js";
import { ClusterContext } from "./card.js";
import { ClusterView, Health, isVoid, OutageBanner } from "./cluster.js";
import { SearchBox } from "./find.js";
import { useEffect } from "./hooks.js";
import { KeyboardShortcuts, VIEWS } from "./keys.js";
import { LockList, PAGE_SIZE } from "./list.js";
import { LockPanel } from "./lock.js";
import { NamespaceInput } from "./namespaces.js";
import { Overview } from "./overview.js";
import { h, render } from "./preact.js";
import { usePoll, type Poll } from "./poll.js";
import { TopBlockers } from "./root.js";
import { href, namespaceFilter, namespacesOf, route } from "./route.js";
import { SessionsView } from "./sessions.js";
import { Account, SignInForm } from "./signin.js";
import { TopView } from "./top.js";
import { TrackedView } from "./tracked.js";
import { escapeInvisible } from "./words.js";

const POLL_MS = 3_000;
/** A node reports the status even without a leader, and waits only briefly for its peers. */
const STATUS_TIMEOUT_MS = 6_000;

function OriginNotice() {
  return (
    <main>
      <section class="gate" role="alert">
        <h2>This address is not allowed</h2>
        <p class="dim">The node accepts calls only from pages under its own names. Add this setting and restart the node:</p>
        <code>http-origins = "{location.origin}"</code>
        <p class="dim">Or open the node by its IP address. A proxy must pass on the Host header.</p>
      </section>
    </main>
  );
}

/** Builds a key that remounts a component whenever one of the parts changes. */
const keyOf = (...parts: string[]) => JSON.stringify(parts);

/** The main content. It is unmounted during sign-in, which discards all data loaded with the previous token. */
function MainView({ cluster }: { cluster: Poll<Cluster> }) {
  const current = route.use();
  const { view, namespace, find, lock } = current;
  const listedNamespace = namespaceFilter(current);
  const isLockView = view === "waits" || view === "locks";
  const contended = usePoll<Locks>(
    "locks",
    isLockView || view === "overview" || lock ? { ...namespacesOf(current), longest_wait_first: true, page_size: PAGE_SIZE } : undefined,
    POLL_MS,
  );
  return (
    <main class={isLockView || lock ? "two" : ""} data-void={isVoid(cluster) || undefined}>
      {view === "overview" ? (
        <Overview key={listedNamespace} contended={contended} />
      ) : view === "tracked" ? (
        <TrackedView />
      ) : view === "top" ? (
        <TopView />
      ) : view === "cluster" ? (
        <ClusterView cluster={cluster} />
      ) : view === "sessions" ? (
        <SessionsView key={namespace} />
      ) : (
        <LockList key={keyOf(view, listedNamespace, find)} contended={contended} />
      )}
      {lock ? (
        <LockPanel key={keyOf(namespace, lock)} namespace={namespace} name={lock} contended={contended} />
      ) : (
        isLockView && <TopBlockers key={keyOf(listedNamespace, find)} contended={contended} />
      )}
    </main>
  );
}

function App() {
  const { view, lock } = route.use();
  const reason = signInReason.use();
  const cluster = usePoll<Cluster>("cluster", {}, POLL_MS, { heartbeatTimeoutMs: STATUS_TIMEOUT_MS });
  useEffect(() => {
    document.title = lock ? `${escapeInvisible(lock)} – Leasehold` : "Leasehold";
  }, [lock]);
  if (isOriginRejected.use()) return <OriginNotice />;
  return (
    <div class={lock ? "app open" : "app"}>
      <header class="head">
        <h1>Leasehold</h1>
        <Health cluster={cluster} />
        <NamespaceInput />
        <SearchBox />
        {!reason && <Account cluster={cluster.data} />}
        <nav aria-label="Views">
          {VIEWS.map(([name, title]) => (
            <a key={name} href={href({ view: name, lock: "" })} aria-current={name === view ? "page" : undefined}>
              {title}
            </a>
          ))}
        </nav>
      </header>
      <OutageBanner cluster={cluster} />
      {reason ? (
        <main>
          <SignInForm reason={reason} />
        </main>
      ) : (
        <ClusterContext.Provider value={cluster.data}>
          <MainView cluster={cluster} />
        </ClusterContext.Provider>
      )}
      <KeyboardShortcuts />
    </div>
  );
}

render(<App />, document.getElementById("page")!);
