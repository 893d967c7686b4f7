import { useRef, useState } from "./hooks.js";

export interface Row<T> {
  item: T;
  /** Whether the item has left the list. The row then shows its last known state. */
  isRemoved: boolean;
}

/** How long a touch keeps the order frozen. Touch screens have no hover state. */
const TOUCH_MS = 15_000;

/**
 * Keeps rows in place while the pointer or the focus is in the list, and appends new rows at the end. The order is reset when `queryKey`
 * changes.
 */
export function useStableRows<T>(items: T[], keyOf: (item: T) => string, queryKey: string) {
  const shown = useRef<{ queryKey: string; rows: Row<T>[] }>({ queryKey: "", rows: [] });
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
  const update = (change: Partial<typeof interaction.current>) => {
    Object.assign(interaction.current, change);
    rerender((count) => count + 1);
  };
  return {
    rows,
    /** Whether the displayed rows differ from the latest list. */
    isOutOfOrder: rows.length !== items.length || rows.some(({ item }, index) => item !== items[index]),
    sort: () => {
      shown.current.queryKey = "";
      rerender((count) => count + 1);
    },
    interactionHandlers: {
      onPointerEnter: (event: PointerEvent) => event.pointerType === "mouse" && update({ isPointing: true }),
      onPointerLeave: () => update({ isPointing: false }),
      onPointerDown: (event: PointerEvent) => event.pointerType !== "mouse" && update({ touchedAt: performance.now() }),
      onFocusIn: () => update({ hasFocus: true }),
      onFocusOut: (event: FocusEvent) => {
        const isInside = (event.currentTarget as Element).contains(event.relatedTarget as Element | null);
        if (!isInside) update({ hasFocus: false });
      },
    },
  };
}
