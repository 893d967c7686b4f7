import { useEffect, useLayoutEffect, useRef, useState } from "./hooks.js";
import { h } from "./preact.js";
import { go, route } from "./route.js";
export const VIEWS = [
 ["waits", "Contended"],
 ["locks", "All locks"],
 ["sessions", "Sessions"],
 ["cluster", "Cluster"],
];
const KEYS = [
 ["/", "Find a lock"],
 ["↓ ↑  or  j k", "Move through the list"],
 ["Enter", "Open"],
 ["Esc", "Close"],
 ["t", "Force-release the lock you are viewing"],
 ["1 2 3 4", "Switch tabs"],
 ["?", "Show this help"],
];
const openRow = () => document.querySelector('tr[aria-current="true"] [data-row]');
function move(by) {
 const rows = [...document.querySelectorAll("[data-row]")];
 const focused = rows.indexOf(document.activeElement);
 const from = focused < 0 ? rows.indexOf(openRow()) : focused;
 rows[from < 0 ? 0 : Math.min(rows.length - 1, Math.max(0, from + by))]?.focus();
}
function close() {
 const row = openRow();
 if (route.value.lock)
  go({ lock: "" });
 requestAnimationFrame(() => row?.focus());
}
export function Keys() {
 const [isShown, show] = useState(false);
 const dialog = useRef(null);
 useLayoutEffect(() => (isShown ? dialog.current.showModal() : undefined), [isShown]);
 useEffect(() => {
  const press = (event) => {
   const target = event.target;
   if (event.ctrlKey || event.metaKey || event.altKey || document.querySelector("dialog[open]"))
    return;
   if (event.key === "Escape")
    return target.matches("input") ? target.blur() : close();
   if (target.matches("input"))
    return;
   const act = {
    "/": () => document.querySelector("#find").select(),
    j: () => move(1),
    ArrowDown: () => move(1),
    k: () => move(-1),
    ArrowUp: () => move(-1),
    t: () => document.querySelector("[data-take]")?.click(),
    "?": () => show(true),
   }[event.key];
   const view = VIEWS[Number(event.key) - 1];
   if (!act && !view)
    return;
   event.preventDefault();
   if (act)
    act();
   else
    go({ view: view[0], lock: "" });
  };
  addEventListener("keydown", press);
  return () => removeEventListener("keydown", press);
 }, []);
 return (h("dialog", { ref: dialog, onClose: () => show(false), "aria-labelledby": "keys" },
  h("form", { method: "dialog" },
   h("h2", { id: "keys" }, "Keyboard shortcuts"),
   h("dl", { class: "keys" }, KEYS.map(([key, what]) => [h("dt", null, key), h("dd", null, what)])),
   h("footer", null,
    h("button", null, "Close")))));
}
