// @generated from console/src by console/build.js. Do not edit.
import { useLayoutEffect, useState } from "./hooks.js";
export class Store {
 current;
 subscribers = new Set();
 constructor(current) {
  this.current = current;
 }
 get value() {
  return this.current;
 }
 set value(next) {
  this.current = next;
  for (const subscriber of [...this.subscribers])
   subscriber();
 }
 use() {
  const [, rerender] = useState(0);
  useLayoutEffect(() => {
   const subscriber = () => rerender((count) => count + 1);
   this.subscribers.add(subscriber);
   return () => void this.subscribers.delete(subscriber);
  }, []);
  return this.current;
 }
}
