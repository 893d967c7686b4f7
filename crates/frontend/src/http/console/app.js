import { signInReason, readCredential } from "./api.js";
import { ClusterView, Health } from "./cluster.js";
import { useEffect, useLayoutEffect, useState } from "./hooks.js";
import { KeyboardShortcuts, VIEWS } from "./keys.js";
import { LockList, PAGE_SIZE } from "./list.js";
import { LockPanel } from "./lock.js";
import { h, render } from "./preact.js";
import { usePoll } from "./poll.js";
import { TopBlockers } from "./root.js";
import { navigate, href, isAllNamespaces, namespacesOf, replaceRoute, route } from "./route.js";
import { SessionsView } from "./sessions.js";
import { escapeInvisible } from "./words.js";
const POLL_MS = 3_000;
function SignInForm({ reason }) {
 const [token, setToken] = useState("");
 const open = (event) => {
  event.preventDefault();
  readCredential.save(token.trim());
  signInReason.value = "";
 };
 return (h("form", { class: "gate", onSubmit: open },
  h("h2", null, "Access token required"),
  h("p", { class: "dim" }, reason),
  h("label", null,
   h("span", null, "Access token (kept until you close this tab)"),
   h("input", { type: "password", required: true, autofocus: true, autocomplete: "off", value: token, onInput: (e) => setToken(e.currentTarget.value) })),
  h("button", null, "Sign in")));
}
function SearchBox() {
 const { view, find } = route.use();
 const [text, setText] = useState(find);
 useEffect(() => setText(find), [find]);
 useEffect(() => {
  if (text === find)
   return;
  const timer = setTimeout(() => replaceRoute({ find: text, ...(view !== "waits" && { view: "locks" }) }), 150);
  return () => clearTimeout(timer);
 }, [text]);
 const open = (event) => {
  event.preventDefault();
  if (text)
   navigate({ lock: text });
 };
 return (h("form", { role: "search", onSubmit: open },
  h("input", { id: "find", type: "search", placeholder: "Find a lock", "aria-label": "Find locks by name prefix", autocomplete: "off", spellcheck: false, maxLength: 512, value: text, onInput: (e) => setText(e.currentTarget.value) }),
  h("kbd", null, "/")));
}
function NamespaceInput() {
 const { namespace } = route.use();
 const [text, setText] = useState(namespace);
 useLayoutEffect(() => setText(namespace), [namespace]);
 const change = (typed) => {
  const name = typed.trim() || "default";
  setText(name);
  if (name !== namespace)
   navigate({ namespace: name, scope: "", lock: "", find: "" });
 };
 return (h("label", { class: "namespace" },
  h("span", null, "Namespace"),
  h("input", { value: text, maxLength: 128, autocomplete: "off", spellcheck: false, onInput: (e) => setText(e.currentTarget.value), onChange: (e) => change(e.currentTarget.value) })));
}
const keyOf = (...parts) => JSON.stringify(parts);
function MainView({ cluster }) {
 const current = route.use();
 const { view, namespace, find, lock } = current;
 const listedNamespace = isAllNamespaces(current) ? "" : namespace;
 const isLockView = view === "waits" || view === "locks";
 const contended = usePoll("locks", isLockView || lock ? { ...namespacesOf(current), longest_wait_first: true, page_size: PAGE_SIZE } : undefined, POLL_MS);
 return (h("main", { class: isLockView || lock ? "two" : "" },
  view === "cluster" ? (h(ClusterView, { cluster: cluster })) : view === "sessions" ? (h(SessionsView, { key: namespace })) : (h(LockList, { key: keyOf(view, listedNamespace, find), contended: contended })),
  lock ? (h(LockPanel, { key: keyOf(namespace, lock), namespace: namespace, name: lock, contended: contended })) : (isLockView && h(TopBlockers, { key: keyOf(listedNamespace, find), contended: contended }))));
}
function App() {
 const { view, lock } = route.use();
 const reason = signInReason.use();
 const cluster = usePoll("cluster", {}, POLL_MS);
 useEffect(() => {
  document.title = lock ? `${escapeInvisible(lock)} – Leasehold` : "Leasehold";
 }, [lock]);
 return (h("div", { class: lock ? "app open" : "app" },
  h("header", { class: "head" },
   h("h1", null, "Leasehold"),
   h(Health, { cluster: cluster }),
   h(NamespaceInput, null),
   h(SearchBox, null),
   h("nav", { "aria-label": "Views" }, VIEWS.map(([name, title]) => (h("a", { key: name, href: href({ view: name, lock: "" }), "aria-current": name === view ? "page" : undefined }, title))))),
  reason ? (h("main", null,
   h(SignInForm, { reason: reason }))) : (h(MainView, { cluster: cluster })),
  h(KeyboardShortcuts, null)));
}
render(h(App, null), document.getElementById("page"));
