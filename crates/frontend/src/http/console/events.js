// @generated from console/src by console/build.js. Do not edit.
import { readCredential, ApiError, send } from "./api.js";
import { useEffect, useRef, useState } from "./hooks.js";
import { h } from "./preact.js";
import { href } from "./route.js";
import { Text } from "./text.js";
import { describeEndReason } from "./words.js";
const SHOWN_MAX = 100;
const RATE_MAX = 500;
const BACKOFF_MS_MAX = 30_000;
const EVENT_PHRASES = {
 queued: ["queued for"],
 granted: ["acquired"],
 released: ["released"],
 expired: ["lost", "(expired)"],
 force_released: ["lost", "(force-released)"],
 lost: ["lost"],
 converted: ["converted"],
 wait_ended: ["stopped waiting for"],
 value_set: ["set the value of"],
 session_opened: ["opened a session"],
 session_lost: ["– session ended"],
};
async function streamEvents(target, handleEvent, signal) {
 const response = await send("events", target, readCredential.value, signal);
 const text = response.body.pipeThrough(new TextDecoderStream()).getReader();
 let rest = "";
 for (let read = await text.read(); !read.done; read = await text.read()) {
  const blocks = (rest + read.value).split(/\r?\n\r?\n/);
  rest = blocks.pop();
  for (const block of blocks) {
   const data = block.split(/\r?\n/).filter((line) => line.startsWith("data:"));
   if (data.length)
    handleEvent(JSON.parse(data.map((line) => line.slice(5)).join("\n")));
  }
 }
}
function shouldShow(event, waiting) {
 const waiterKey = `${event.lease ?? ""}\n${event.owner ?? ""}`;
 if (event.type !== "queued") {
  waiting.delete(waiterKey);
  return event.type in EVENT_PHRASES;
 }
 const isNew = !waiting.has(waiterKey);
 waiting.add(waiterKey);
 return isNew;
}
function EventLine({ line, showsLockName }) {
 const [before, after] = EVENT_PHRASES[line.type];
 const lock = line.name &&
  (showsLockName ? (h("a", { href: href({ lock: line.name }) },
   h(Text, { of: line.name }))) : ("the lock"));
 return (h("li", null,
  h("time", null, line.time),
  h("span", null,
   h(Text, { of: line.owner ?? "The holder" }),
   " ",
   before,
   " ",
   lock,
   " ",
   after,
   /lost/.test(line.type) && `(${describeEndReason(line.reason)})`,
   line.note && (h("q", null,
    h(Text, { of: line.note }))))));
}
export function Events({ namespace, name, prefix, onEvent }) {
 const [lines, setLines] = useState([]);
 const [isThrottled, setThrottled] = useState(false);
 const [frozenLines, setFrozenLines] = useState();
 const onEventRef = useRef(onEvent);
 onEventRef.current = onEvent;
 useEffect(() => {
  if (isThrottled)
   return;
  const waiting = new Set();
  let stream = new AbortController();
  let after;
  let [timer, failures, second, count] = [0, 0, 0, 0];
  const handleEvent = (event) => {
   after = event.revision ?? after;
   failures = 0;
   const now = Math.floor(performance.now() / 1_000);
   count = now === second ? count + 1 : 1;
   second = now;
   if (count > RATE_MAX)
    return setThrottled(true);
   if (!shouldShow(event, waiting))
    return;
   const line = { ...event, time: new Date().toTimeString().slice(0, 8) };
   setLines((before) => [line, ...before].slice(0, SHOWN_MAX));
   onEventRef.current?.();
  };
  const start = async () => {
   stream.abort();
   clearTimeout(timer);
   if (document.hidden)
    return;
   const { signal } = (stream = new AbortController());
   const target = { namespace, ...(name ? { name } : prefix && { prefix }), ...(after && { after }) };
   await streamEvents(target, handleEvent, signal).catch((error) => {
    if (error instanceof ApiError && error.status < 500)
     after = undefined;
   });
   if (!signal.aborted)
    timer = setTimeout(start, Math.min(BACKOFF_MS_MAX, 1_000 * 2 ** failures++));
  };
  document.addEventListener("visibilitychange", start);
  start();
  return () => {
   stream.abort();
   clearTimeout(timer);
   document.removeEventListener("visibilitychange", start);
  };
 }, [namespace, name, prefix, isThrottled]);
 return (h("section", null,
  h("h3", null,
   "Recent events",
   frozenLines && frozenLines !== lines && h("small", null, " paused while you read")),
  h("ol", { class: "events", tabIndex: 0, "aria-label": "Recent events", onPointerEnter: () => setFrozenLines(lines), onPointerLeave: () => setFrozenLines(undefined) },
   isThrottled && (h("li", null,
    "More than ",
    RATE_MAX,
    " events/s, paused.",
    " ",
    h("button", { type: "button", onClick: () => setThrottled(false) }, "Resume"))),
   (frozenLines ?? lines).map((line) => (h(EventLine, { key: line.revision + line.type + line.token, line: line, showsLockName: !name }))),
   !lines.length && !isThrottled && h("li", { class: "dim" }, "No events yet"))));
}
