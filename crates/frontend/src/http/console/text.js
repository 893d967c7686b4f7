// @generated from console/src by console/build.js. Do not edit.
import { useLayoutEffect, useRef, useState } from "./hooks.js";
import { h } from "./preact.js";
import { route } from "./route.js";
import { escapeInvisible, shellQuote, formatDuration } from "./words.js";
export function Text({ of: text }) {
 const shown = escapeInvisible(text);
 return (h("bdi", { dir: "auto", title: shown }, shown));
}
export function Details({ of: details }) {
 return (h("dl", null, Object.entries(details).map(([name, text]) => text && [
  h("dt", null, name),
  h("dd", null,
   h(Text, { of: text })),
 ])));
}
const tickListeners = new Set();
setInterval(() => document.hidden || tickListeners.forEach((tick) => tick()), 1_000);
const EXTRAPOLATION_MS_MAX = 10_000;
export function Duration({ ms, at, isCountdown }) {
 const element = useRef(null);
 useLayoutEffect(() => {
  const tick = () => {
   const elapsed = Math.min(performance.now() - at, EXTRAPOLATION_MS_MAX);
   const text = formatDuration(isCountdown ? ms - elapsed : ms + elapsed);
   if (element.current && element.current.textContent !== text)
    element.current.textContent = text;
  };
  tick();
  tickListeners.add(tick);
  return () => void tickListeners.delete(tick);
 }, [ms, at, isCountdown]);
 return h("span", { class: "span", ref: element });
}
export function StaleNotice({ fetchedAt, error }) {
 const [, rerender] = useState(0);
 useLayoutEffect(() => {
  const tick = () => rerender((count) => count + 1);
  tickListeners.add(tick);
  return () => void tickListeners.delete(tick);
 }, []);
 const age = performance.now() - fetchedAt;
 const isStale = fetchedAt > 0 && (error || age > 2 * EXTRAPOLATION_MS_MAX);
 return h("span", { class: "age" }, isStale ? `Last updated ${formatDuration(age)} ago${error ? `: ${error}` : ""}` : "");
}
export function Placeholder({ error }) {
 return h("p", { class: error ? "empty" : "empty asking" }, error ?? "Loading…");
}
export function Command({ subcommand, rest = "", isClusterWide }) {
 const code = useRef(null);
 const [isCopied, setCopied] = useState(false);
 const namespace = route.use().namespace;
 const copy = async () => {
  getSelection()?.selectAllChildren(code.current);
  await (navigator.clipboard?.writeText(code.current.textContent) ?? document.execCommand("copy"));
  setCopied(true);
  setTimeout(() => setCopied(false), 1_500);
 };
 const namespaceFlag = isClusterWide || namespace === "default" ? "" : ` --namespace ${shellQuote(namespace)}`;
 return (h("p", { class: "command" },
  h("code", { ref: code }, `leasehold ${subcommand}${namespaceFlag}${rest && ` ${rest}`}`),
  h("button", { type: "button", onClick: copy }, isCopied ? "Copied" : "Copy")));
}
