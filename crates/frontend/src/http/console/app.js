// @generated from console/src by console/build.js. Do not edit.
import { isOriginRejected, signInReason } from "./api.js";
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
import { usePoll } from "./poll.js";
import { TopBlockers } from "./root.js";
import { href, namespaceFilter, namespacesOf, route } from "./route.js";
import { SessionsView } from "./sessions.js";
import { Account, SignInForm } from "./signin.js";
import { TopView } from "./top.js";
import { TrackedView } from "./tracked.js";
import { escapeInvisible } from "./words.js";
const POLL_MS = 3_000;
const STATUS_TIMEOUT_MS = 6_000;
function OriginNotice() {
 return (h("main", null,
  h("section", { class: "gate", role: "alert" },
   h("h2", null, "This address is not allowed"),
   h("p", { class: "dim" }, "The node accepts calls only from pages under its own names. Add this setting and restart the node:"),
   h("code", null,
    "http-origins = \"",
    location.origin,
    "\""),
   h("p", { class: "dim" }, "Or open the node by its IP address. A proxy must pass on the Host header."))));
}
const keyOf = (...parts) => JSON.stringify(parts);
function MainView({ cluster }) {
 const current = route.use();
 const { view, namespace, find, lock } = current;
 const listedNamespace = namespaceFilter(current);
 const isLockView = view === "waits" || view === "locks";
 const contended = usePoll("locks", isLockView || view === "overview" || lock ? { ...namespacesOf(current), longest_wait_first: true, page_size: PAGE_SIZE } : undefined, POLL_MS);
 return (h("main", { class: isLockView || lock ? "two" : "", "data-void": isVoid(cluster) || undefined },
  view === "overview" ? (h(Overview, { key: listedNamespace, contended: contended })) : view === "tracked" ? (h(TrackedView, null)) : view === "top" ? (h(TopView, null)) : view === "cluster" ? (h(ClusterView, { cluster: cluster })) : view === "sessions" ? (h(SessionsView, { key: namespace })) : (h(LockList, { key: keyOf(view, listedNamespace, find), contended: contended })),
  lock ? (h(LockPanel, { key: keyOf(namespace, lock), namespace: namespace, name: lock, contended: contended })) : (isLockView && h(TopBlockers, { key: keyOf(listedNamespace, find), contended: contended }))));
}
function App() {
 const { view, lock } = route.use();
 const reason = signInReason.use();
 const cluster = usePoll("cluster", {}, POLL_MS, { heartbeatTimeoutMs: STATUS_TIMEOUT_MS });
 useEffect(() => {
  document.title = lock ? `${escapeInvisible(lock)} – Leasehold` : "Leasehold";
 }, [lock]);
 if (isOriginRejected.use())
  return h(OriginNotice, null);
 return (h("div", { class: lock ? "app open" : "app" },
  h("header", { class: "head" },
   h("h1", null, "Leasehold"),
   h(Health, { cluster: cluster }),
   h(NamespaceInput, null),
   h(SearchBox, null),
   !reason && h(Account, { cluster: cluster.data }),
   h("nav", { "aria-label": "Views" }, VIEWS.map(([name, title]) => (h("a", { key: name, href: href({ view: name, lock: "" }), "aria-current": name === view ? "page" : undefined }, title))))),
  h(OutageBanner, { cluster: cluster }),
  reason ? (h("main", null,
   h(SignInForm, { reason: reason }))) : (h(ClusterContext.Provider, { value: cluster.data },
   h(MainView, { cluster: cluster }))),
  h(KeyboardShortcuts, null)));
}
render(h(App, null), document.getElementById("page"));
