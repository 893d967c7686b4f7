// @generated from console/src by console/build.js. Do not edit.
import { useRef, useState } from "./hooks.js";
const TOUCH_MS = 15_000;
export function useStableRows(items, keyOf, queryKey) {
 const shown = useRef({ queryKey: "", rows: [] });
 const interaction = useRef({ isPointing: false, hasFocus: false, touchedAt: -TOUCH_MS });
 const [, rerender] = useState(0);
 const { isPointing, hasFocus, touchedAt } = interaction.current;
 const isInteracting = isPointing || hasFocus || performance.now() - touchedAt < TOUCH_MS;
 let rows = items.map((item) => ({ item, isRemoved: false }));
 if (isInteracting && shown.current.queryKey === queryKey) {
  const rest = new Map(items.map((item) => [keyOf(item), item]));
  const kept = shown.current.rows.map((row) => {
   const item = rest.get(keyOf(row.item));
   rest.delete(keyOf(row.item));
   return item ? { item, isRemoved: false } : { item: row.item, isRemoved: true };
  });
  rows = [...kept, ...[...rest.values()].map((item) => ({ item, isRemoved: false }))];
 }
 shown.current = { queryKey, rows };
 const update = (change) => {
  Object.assign(interaction.current, change);
  rerender((count) => count + 1);
 };
 return {
  rows,
  isOutOfOrder: rows.length !== items.length || rows.some(({ item }, index) => item !== items[index]),
  sort: () => {
   shown.current.queryKey = "";
   rerender((count) => count + 1);
  },
  interactionHandlers: {
   onPointerEnter: (event) => event.pointerType === "mouse" && update({ isPointing: true }),
   onPointerLeave: () => update({ isPointing: false }),
   onPointerDown: (event) => event.pointerType !== "mouse" && update({ touchedAt: performance.now() }),
   onFocusIn: () => update({ hasFocus: true }),
   onFocusOut: (event) => {
    const isInside = event.currentTarget.contains(event.relatedTarget);
    if (!isInside)
     update({ hasFocus: false });
   },
  },
 };
}
