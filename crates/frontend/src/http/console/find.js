// @generated from console/src by console/build.js. Do not edit.
import { call } from "./api.js";
import { useEffect, useRef, useState } from "./hooks.js";
import { h } from "./preact.js";
import { namespaceFilter, namespacesOf, navigate, replaceRoute, route } from "./route.js";
const TYPING_PAUSE_MS = 150;
async function findLock(text) {
 const { namespace } = route.value;
 const [listed, tracked] = await Promise.all([
  call("locks", { ...namespacesOf(route.value), prefix: text }).catch(() => undefined),
  call("tracked", { namespace: namespaceFilter(route.value) }).catch(() => undefined),
 ]);
 const matches = listed?.locks ?? [];
 const exact = [...matches, ...(tracked?.locks ?? [])].filter((lock) => lock.name === text);
 if (exact.length)
  return exact.find((lock) => lock.namespace === namespace) ?? exact[0];
 return matches.length > 1 ? undefined : (matches[0] ?? { namespace, name: text });
}
function showResults(text) {
 const { view, find, lock } = route.value;
 const isListShown = (view === "waits" || view === "locks") && !lock;
 const go = find && isListShown ? replaceRoute : navigate;
 go({ find: text, lock: "", view: view === "waits" ? view : "locks" });
}
export function SearchBox() {
 const { find } = route.use();
 const [text, setText] = useState(find);
 const timer = useRef(0);
 useEffect(() => setText(find), [find]);
 const edit = (text) => {
  setText(text);
  clearTimeout(timer.current);
  timer.current = setTimeout(() => showResults(text), TYPING_PAUSE_MS);
 };
 const open = async (event) => {
  event.preventDefault();
  clearTimeout(timer.current);
  showResults(text);
  const lock = text && (await findLock(text));
  if (lock && route.value.find === text)
   navigate({ namespace: lock.namespace, lock: lock.name });
 };
 return (h("form", { role: "search", onSubmit: open },
  h("input", { id: "find", type: "search", placeholder: "Lock name prefix", "aria-label": "Find locks by name prefix", autocomplete: "off", spellcheck: false, maxLength: 512, value: text, onInput: (e) => edit(e.currentTarget.value) }),
  h("kbd", null, "/")));
}
