import { locked, reader } from "./api.js";
import { ClusterView, Health } from "./cluster.js";
import { useEffect, useLayoutEffect, useState } from "./hooks.js";
import { Keys, VIEWS } from "./keys.js";
import { List, PAGE_SIZE } from "./list.js";
import { LockPanel } from "./lock.js";
import { h, render } from "./preact.js";
import { usePoll } from "./poll.js";
import { Roots } from "./root.js";
import { go, href, isAllNamespaces, namespacesOf, replace, route } from "./route.js";
import { SessionsView } from "./sessions.js";
import { plain } from "./words.js";
const POLL_MS = 3_000;
function Gate({ why }) {
 const [token, setToken] = useState("");
 const open = (event) => {
  event.preventDefault();
  reader.keep(token.trim());
  locked.value = "";
 };
 return (h("form", { class: "gate", onSubmit: open },
  h("h2", null, "Access token required"),
  h("p", { class: "dim" }, why),
  h("label", null,
   h("span", null, "Access token (kept until you close this tab)"),
   h("input", { type: "password", required: true, autofocus: true, autocomplete: "off", value: token, onInput: (e) => setToken(e.currentTarget.value) })),
  h("button", null, "Sign in")));
}
function Find() {
 const { view, find } = route.use();
 const [text, setText] = useState(find);
 useEffect(() => setText(find), [find]);
 useEffect(() => {
  if (text === find)
   return;
  const timer = setTimeout(() => replace({ find: text, ...(view !== "waits" && { view: "locks" }) }), 150);
  return () => clearTimeout(timer);
 }, [text]);
 const open = (event) => {
  event.preventDefault();
  if (text)
   go({ lock: text });
 };
 return (h("form", { role: "search", onSubmit: open },
  h("input", { id: "find", type: "search", placeholder: "Find a lock", "aria-label": "Find locks by name prefix", autocomplete: "off", spellcheck: false, maxLength: 512, value: text, onInput: (e) => setText(e.currentTarget.value) }),
  h("kbd", null, "/")));
}
function Namespace() {
 const { namespace } = route.use();
 const [text, setText] = useState(namespace);
 useLayoutEffect(() => setText(namespace), [namespace]);
 const change = (typed) => {
  const name = typed.trim() || "default";
  setText(name);
  if (name !== namespace)
   go({ namespace: name, scope: "", lock: "", find: "" });
 };
 return (h("label", { class: "namespace" },
  h("span", null, "Namespace"),
  h("input", { value: text, maxLength: 128, autocomplete: "off", spellcheck: false, onInput: (e) => setText(e.currentTarget.value), onChange: (e) => change(e.currentTarget.value) })));
}
const keyOf = (...parts) => JSON.stringify(parts);
function Seen({ cluster }) {
 const shown = route.use();
 const { view, namespace, find, lock } = shown;
 const listed = isAllNamespaces(shown) ? "" : namespace;
 const isOfLocks = view === "waits" || view === "locks";
 const top = usePoll("locks", isOfLocks || lock ? { ...namespacesOf(shown), longest_wait_first: true, page_size: PAGE_SIZE } : undefined, POLL_MS);
 return (h("main", { class: isOfLocks || lock ? "two" : "" },
  view === "cluster" ? (h(ClusterView, { cluster: cluster })) : view === "sessions" ? (h(SessionsView, { key: namespace })) : (h(List, { key: keyOf(view, listed, find), top: top })),
  lock ? (h(LockPanel, { key: keyOf(namespace, lock), namespace: namespace, name: lock, top: top })) : (isOfLocks && h(Roots, { key: keyOf(listed, find), top: top }))));
}
function App() {
 const { view, lock } = route.use();
 const why = locked.use();
 const cluster = usePoll("cluster", {}, POLL_MS);
 useEffect(() => {
  document.title = lock ? `${plain(lock)} – Leasehold` : "Leasehold";
 }, [lock]);
 return (h("div", { class: lock ? "app open" : "app" },
  h("header", { class: "head" },
   h("h1", null, "Leasehold"),
   h(Health, { cluster: cluster }),
   h(Namespace, null),
   h(Find, null),
   h("nav", { "aria-label": "Views" }, VIEWS.map(([name, title]) => (h("a", { key: name, href: href({ view: name, lock: "" }), "aria-current": name === view ? "page" : undefined }, title))))),
  why ? (h("main", null,
   h(Gate, { why: why }))) : (h(Seen, { cluster: cluster })),
  h(Keys, null)));
}
render(h(App, null), document.getElementById("page"));
