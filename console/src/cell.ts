import { useLayoutEffect, useState } from "./hooks.js";

/** A page-wide observable value. Components that call `use` re-render when it changes. */
export class Store<T> {
  private readonly subscribers = new Set<() => void>();

  constructor(private current: T) {}

  get value(): T {
    return this.current;
  }

  set value(next: T) {
    this.current = next;
    for (const subscriber of [...this.subscribers]) subscriber();
  }

  use(): T {
    const [, rerender] = useState(0);
    useLayoutEffect(() => {
      const subscriber = () => rerender((count) => count + 1);
      this.subscribers.add(subscriber);
      return () => void this.subscribers.delete(subscriber);
    }, []);
    return this.current;
  }
}
