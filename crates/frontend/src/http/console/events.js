import { reader, Refusal, send } from "./api.js";
import { useEffect, useRef, useState } from "./hooks.js";
import { h } from "./preact.js";
import { href } from "./route.js";
import { Text } from "./text.js";
import { ending } from "./words.js";
const SHOWN_MAX = 100;
const RATE_MAX = 500;
const PAUSE_MS_MAX = 30_000;
const WORDS = {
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
async function follow(target, on, signal) {
 const answer = await send("events", target, reader.value, signal);
 const text = answer.body.pipeThrough(new TextDecoderStream()).getReader();
 let rest = "";
 for (let read = await text.read(); !read.done; read = await text.read()) {
  const blocks = (rest + read.value).split(/\r?\n\r?\n/);
  rest = blocks.pop();
  for (const block of blocks) {
   const data = block.split(/\r?\n/).filter((line) => line.startsWith("data:"));
   if (data.length)
    on(JSON.parse(data.map((line) => line.slice(5)).join("\n")));
  }
 }
}
function isNews(event, waiting) {
 const who = `${event.lease ?? ""}\n${event.owner ?? ""}`;
 if (event.type !== "queued") {
  waiting.delete(who);
  return event.type in WORDS;
 }
 const isNew = !waiting.has(who);
 waiting.add(who);
 return isNew;
}
function EventLine({ line, isNamed }) {
 const [before, after] = WORDS[line.type];
 const lock = line.name &&
  (isNamed ? (h("a", { href: href({ lock: line.name }) },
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
   /lost/.test(line.type) && `(${ending(line.reason)})`,
   line.note && (h("q", null,
    h(Text, { of: line.note }))))));
}
export function Events({ namespace, name, prefix, onNews }) {
 const [lines, setLines] = useState([]);
 const [isFlood, setFlood] = useState(false);
 const [read, setRead] = useState();
 const told = useRef(onNews);
 told.current = onNews;
 useEffect(() => {
  if (isFlood)
   return;
  const waiting = new Set();
  let stream = new AbortController();
  let after;
  let [timer, failures, second, count] = [0, 0, 0, 0];
  const on = (event) => {
   after = event.revision ?? after;
   failures = 0;
   const now = Math.floor(performance.now() / 1_000);
   count = now === second ? count + 1 : 1;
   second = now;
   if (count > RATE_MAX)
    return setFlood(true);
   if (!isNews(event, waiting))
    return;
   const line = { ...event, time: new Date().toTimeString().slice(0, 8) };
   setLines((before) => [line, ...before].slice(0, SHOWN_MAX));
   told.current?.();
  };
  const start = async () => {
   stream.abort();
   clearTimeout(timer);
   if (document.hidden)
    return;
   const { signal } = (stream = new AbortController());
   const target = { namespace, ...(name ? { name } : prefix && { prefix }), ...(after && { after }) };
   await follow(target, on, signal).catch((error) => {
    if (error instanceof Refusal && error.status < 500)
     after = undefined;
   });
   if (!signal.aborted)
    timer = setTimeout(start, Math.min(PAUSE_MS_MAX, 1_000 * 2 ** failures++));
  };
  document.addEventListener("visibilitychange", start);
  start();
  return () => {
   stream.abort();
   clearTimeout(timer);
   document.removeEventListener("visibilitychange", start);
  };
 }, [namespace, name, prefix, isFlood]);
 return (h("section", null,
  h("h3", null,
   "Recent events",
   read && read !== lines && h("small", null, " paused while you read")),
  h("ol", { class: "events", tabIndex: 0, "aria-label": "Recent events", onPointerEnter: () => setRead(lines), onPointerLeave: () => setRead(undefined) },
   isFlood && (h("li", null,
    "More than ",
    RATE_MAX,
    " events/s, paused.",
    " ",
    h("button", { type: "button", onClick: () => setFlood(false) }, "Resume"))),
   (read ?? lines).map((line) => (h(EventLine, { key: line.revision + line.type + line.token, line: line, isNamed: !name }))),
   !lines.length && !isFlood && h("li", { class: "dim" }, "No events yet"))));
}
