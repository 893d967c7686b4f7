// @generated from console/src by console/build.js. Do not edit.
import { useEffect, useLayoutEffect, useRef, useState } from "./hooks.js";
import { h } from "./preact.js";
import { href, navigate, route } from "./route.js";
export const VIEWS = [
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
const openRow = () => document.querySelector(`[data-row][href="${href({})}"]`);
function moveFocus(by) {
 const rows = [...document.querySelectorAll("[data-row]")];
 const focused = rows.indexOf(document.activeElement);
 const from = focused < 0 ? rows.indexOf(openRow()) : focused;
 rows[from < 0 ? 0 : Math.min(rows.length - 1, Math.max(0, from + by))]?.focus();
}
function closeLock() {
 const row = openRow();
 if (route.value.lock)
  navigate({ lock: "" });
 requestAnimationFrame(() => row?.focus());
}
export function KeyboardShortcuts() {
 const [isShown, setShown] = useState(false);
 const dialog = useRef(null);
 useLayoutEffect(() => (isShown ? dialog.current.showModal() : undefined), [isShown]);
 useEffect(() => {
  const onKeyDown = (event) => {
   const target = event.target;
   if (event.ctrlKey || event.metaKey || event.altKey || document.querySelector("dialog[open]"))
    return;
   if (event.key === "Escape")
    return target.matches("input") ? target.blur() : closeLock();
   if (target.matches("input"))
    return;
   const action = {
    "/": () => document.querySelector("#find").select(),
    j: () => moveFocus(1),
    ArrowDown: () => moveFocus(1),
    k: () => moveFocus(-1),
    ArrowUp: () => moveFocus(-1),
    t: () => document.querySelector("[data-take]")?.click(),
    c: () => document.querySelector("[data-cancel]")?.click(),
    "?": () => setShown(true),
   }[event.key];
   const view = VIEWS[Number(event.key) - 1];
   if (!action && !view)
    return;
   event.preventDefault();
   if (action)
    action();
   else
    navigate({ view: view[0], lock: "" });
  };
  addEventListener("keydown", onKeyDown);
  return () => removeEventListener("keydown", onKeyDown);
 }, []);
 return (h("dialog", { ref: dialog, onClose: () => setShown(false), "aria-labelledby": "keys" },
  h("form", { method: "dialog" },
   h("h2", { id: "keys" }, "Keyboard shortcuts"),
   h("dl", { class: "keys" }, SHORTCUTS.map(([key, description]) => [h("dt", null, key), h("dd", null, description)])),
   h("footer", null,
    h("button", null, "Close")))));
}
