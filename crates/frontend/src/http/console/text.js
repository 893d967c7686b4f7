import { useLayoutEffect, useRef, useState } from "./hooks.js";
import { h } from "./preact.js";
import { route } from "./route.js";
import { plain, quoted, span } from "./words.js";
export function Text({ of: text }) {
 const shown = plain(text);
 return (h("bdi", { dir: "auto", title: shown }, shown));
}
const ticks = new Set();
setInterval(() => document.hidden || ticks.forEach((tick) => tick()), 1_000);
const UNCONFIRMED_MS_MAX = 10_000;
export function Span({ ms, at, isLeft, isOwn }) {
 const element = useRef(null);
 useLayoutEffect(() => {
  const tick = () => {
   const passed = Math.min(performance.now() - at, isOwn ? Infinity : UNCONFIRMED_MS_MAX);
   const text = span(isLeft ? ms - passed : ms + passed);
   if (element.current && element.current.textContent !== text)
    element.current.textContent = text;
  };
  tick();
  ticks.add(tick);
  return () => void ticks.delete(tick);
 }, [ms, at, isLeft]);
 return h("span", { class: "span", ref: element });
}
export function Age({ at, error }) {
 const [, redraw] = useState(0);
 useLayoutEffect(() => {
  const tick = () => redraw((count) => count + 1);
  ticks.add(tick);
  return () => void ticks.delete(tick);
 }, []);
 const age = performance.now() - at;
 const isOld = at > 0 && (error || age > 2 * UNCONFIRMED_MS_MAX);
 return h("span", { class: "age" }, isOld ? `Last updated ${span(age)} ago${error ? `: ${error}` : ""}` : "");
}
export function NoAnswer({ error }) {
 return h("p", { class: error ? "empty" : "empty asking" }, error ?? "Loading…");
}
export function Command({ verb, rest = "", isClusterWide }) {
 const code = useRef(null);
 const [isCopied, setCopied] = useState(false);
 const namespace = route.use().namespace;
 const copy = async () => {
  getSelection()?.selectAllChildren(code.current);
  await (navigator.clipboard?.writeText(code.current.textContent) ?? document.execCommand("copy"));
  setCopied(true);
  setTimeout(() => setCopied(false), 1_500);
 };
 const where = isClusterWide || namespace === "default" ? "" : ` --namespace ${quoted(namespace)}`;
 return (h("p", { class: "command" },
  h("code", { ref: code }, `leasehold ${verb}${where}${rest && ` ${rest}`}`),
  h("button", { type: "button", onClick: copy }, isCopied ? "Copied" : "Copy")));
}
