import { useEffect, useLayoutEffect, useRef, useState } from "./hooks.js";
import { h } from "./preact.js";
import { href, navigate, route, type View } from "./route.js";

export const VIEWS: [View, string][] = [
  ["overview", "Overview"],
  ["waits", "Contended"],
  ["locks", "All locks"],
  ["tracked", "Tracked"],
  ["top", "Top"],
  ["sessions", "Sessions"],
  ["cluster", "Cluster"],
];

const SHORTCUTS = [
  ["/", "Find locks by name prefix"],
  ["↓ ↑  or  j k", "Move through the list"],
  ["← →", "Move through the focused chart"],
  ["Enter", "Open"],
  ["Esc", "Close"],
  ["t", "Force-release the lock you are viewing"],
  ["c", "Cancel the first wait in its queue"],
  [`1 to ${VIEWS.length}`, "Switch tabs"],
  ["?", "Show this help"],
];

/** Returns the row of the lock shown in the detail panel. */
const openRow = () => document.querySelector<HTMLElement>(`[data-row][href="${href({})}"]`);

/** Moves the focus `by` rows, starting from the focused row or else from `openRow`. */
function moveFocus(by: number): void {
  const rows = [...document.querySelectorAll<HTMLElement>("[data-row]")];
  const focused = rows.indexOf(document.activeElement as HTMLElement);
  const from = focused < 0 ? rows.indexOf(openRow()!) : focused;
  rows[from < 0 ? 0 : Math.min(rows.length - 1, Math.max(0, from + by))]?.focus();
}

function closeLock(): void {
  const row = openRow();
  if (route.value.lock) navigate({ lock: "" });
  // Wait one frame, because on a narrow screen the list is hidden until the panel closes.
  requestAnimationFrame(() => row?.focus());
}

export function KeyboardShortcuts() {
  const [isShown, setShown] = useState(false);
  const dialog = useRef<HTMLDialogElement>(null);
  useLayoutEffect(() => (isShown ? dialog.current!.showModal() : undefined), [isShown]);
  useEffect(() => {
    const onKeyDown = (event: KeyboardEvent) => {
      const target = event.target as HTMLElement;
      if (event.ctrlKey || event.metaKey || event.altKey || document.querySelector("dialog[open]")) return;
      if (event.key === "Escape") return target.matches("input") ? target.blur() : closeLock();
      if (target.matches("input")) return;
      const action = {
        "/": () => document.querySelector<HTMLInputElement>("#find")!.select(),
        j: () => moveFocus(1),
        ArrowDown: () => moveFocus(1),
        k: () => moveFocus(-1),
        ArrowUp: () => moveFocus(-1),
        t: () => document.querySelector<HTMLElement>("[data-take]")?.click(),
        c: () => document.querySelector<HTMLElement>("[data-cancel]")?.click(),
        "?": () => setShown(true),
      }[event.key];
      const view = VIEWS[Number(event.key) - 1];
      if (!action && !view) return;
      event.preventDefault();
      if (action) action();
      else navigate({ view: view![0], lock: "" });
    };
    addEventListener("keydown", onKeyDown);
    return () => removeEventListener("keydown", onKeyDown);
  }, []);
  return (
    <dialog ref={dialog} onClose={() => setShown(false)} aria-labelledby="keys">
      <form method="dialog">
        <h2 id="keys">Keyboard shortcuts</h2>
        <dl class="keys">{SHORTCUTS.map(([key, description]) => [<dt>{key}</dt>, <dd>{description}</dd>])}</dl>
        <footer>
          <button>Close</button>
        </footer>
      </form>
    </dialog>
  );
}
