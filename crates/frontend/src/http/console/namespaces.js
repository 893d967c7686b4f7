// @generated from console/src by console/build.js. Do not edit.
import { signInReason } from "./api.js";
import { Store } from "./cell.js";
import { useLayoutEffect, useState } from "./hooks.js";
import { h } from "./preact.js";
import { href, isAllNamespaces, namespaceFilter, navigate, route } from "./route.js";
const SUGGESTIONS_MAX = 50;
export const seenNamespaces = new Store([]);
export function recordNamespaces({ locks = [], namespaces = [] }) {
 const names = new Set([...seenNamespaces.value, ...[...locks, ...namespaces].map(({ namespace }) => namespace)]);
 const kept = [...names].slice(0, SUGGESTIONS_MAX);
 if (kept.length > seenNamespaces.value.length)
  seenNamespaces.value = kept.sort();
}
export function NamespaceInput() {
 const current = route.use();
 const selected = namespaceFilter(current);
 const suggestions = seenNamespaces.use();
 const reason = signInReason.use();
 const [text, setText] = useState(selected);
 useLayoutEffect(() => setText(selected), [selected]);
 useLayoutEffect(() => void (seenNamespaces.value = []), [reason]);
 const change = (typed) => {
  const name = typed.trim();
  if (name !== selected)
   navigate({ namespace: name || "default", scope: name ? "" : "all", lock: "", find: "" });
  setText(namespaceFilter(route.value));
 };
 return (h("div", { class: "namespace" },
  h("label", { for: "namespace" }, "Namespace"),
  h("input", { id: "namespace", list: "namespaces", placeholder: "All namespaces", value: text, maxLength: 128, autocomplete: "off", spellcheck: false, onInput: (e) => setText(e.currentTarget.value), onChange: (e) => change(e.currentTarget.value) }),
  h("datalist", { id: "namespaces" }, suggestions.map((name) => (h("option", { key: name, value: name })))),
  !isAllNamespaces(current) && current.view !== "sessions" && (h("a", { href: href({ scope: "all" }), "aria-label": "All namespaces" }, "All"))));
}
