import { signInReason, type LockKey } from "./api.js";
import { Store } from "./cell.js";
import { useLayoutEffect, useState } from "./hooks.js";
import { h } from "./preact.js";
import { href, isAllNamespaces, namespaceFilter, navigate, route } from "./route.js";

const SUGGESTIONS_MAX = 50;

/** The namespaces seen in responses since sign-in, sorted. The API has no call that lists namespaces. */
export const seenNamespaces = new Store<string[]>([]);

export function recordNamespaces({ locks = [], namespaces = [] }: { locks?: LockKey[]; namespaces?: LockKey[] }): void {
  const names = new Set([...seenNamespaces.value, ...[...locks, ...namespaces].map(({ namespace }) => namespace)]);
  const kept = [...names].slice(0, SUGGESTIONS_MAX);
  if (kept.length > seenNamespaces.value.length) seenNamespaces.value = kept.sort();
}

/** Selects one namespace, or all readable namespaces if it is left empty. */
export function NamespaceInput() {
  const current = route.use();
  const selected = namespaceFilter(current);
  const suggestions = seenNamespaces.use();
  const reason = signInReason.use();
  const [text, setText] = useState(selected);
  useLayoutEffect(() => setText(selected), [selected]);
  useLayoutEffect(() => void (seenNamespaces.value = []), [reason]);
  const change = (typed: string) => {
    const name = typed.trim();
    if (name !== selected) navigate({ namespace: name || "default", scope: name ? "" : "all", lock: "", find: "" });
    setText(namespaceFilter(route.value));
  };
  return (
    <div class="namespace">
      <label for="namespace">Namespace</label>
      <input
        id="namespace"
        list="namespaces"
        placeholder="All namespaces"
        value={text}
        maxLength={128}
        autocomplete="off"
        spellcheck={false}
        onInput={(e) => setText(e.currentTarget.value)}
        onChange={(e) => change(e.currentTarget.value)}
      />
      <datalist id="namespaces">
        {suggestions.map((name) => (
          <option key={name} value={name} />
        ))}
      </datalist>
      {!isAllNamespaces(current) && current.view !== "sessions" && (
        <a href={href({ scope: "all" })} aria-label="All namespaces">
          All
        </a>
      )}
    </div>
  );
}
