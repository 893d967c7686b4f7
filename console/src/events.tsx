import { reader, Refusal, send, type WatchEvent } from "./api.js";
import { useEffect, useRef, useState } from "./hooks.js";
import { h } from "./preact.js";
import { href } from "./route.js";
import { Text } from "./text.js";
import { ending } from "./words.js";

const SHOWN_MAX = 100;
/** More than so many events in a second are too many to read, and for a node to send to a page. */
const RATE_MAX = 500;
const PAUSE_MS_MAX = 30_000;

/** What stands before and after the lock. */
const WORDS: Record<string, [string, string?]> = {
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

interface Line extends WatchEvent {
  time: string;
}

/** Reads server-sent events until they end. EventSource can neither POST nor send a token. */
async function follow(target: object, on: (event: WatchEvent) => void, signal: AbortSignal): Promise<void> {
  const answer = await send("events", target, reader.value, signal);
  const text = answer.body!.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  for (let read = await text.read(); !read.done; read = await text.read()) {
    const blocks = (rest + read.value).split(/\r?\n\r?\n/);
    rest = blocks.pop()!;
    for (const block of blocks) {
      const data = block.split(/\r?\n/).filter((line) => line.startsWith("data:"));
      if (data.length) on(JSON.parse(data.map((line) => line.slice(5)).join("\n")));
    }
  }
}

/** Who waits again keeps its place: that is no news. */
function isNews(event: WatchEvent, waiting: Set<string>): boolean {
  const who = `${event.lease ?? ""}\n${event.owner ?? ""}`;
  if (event.type !== "queued") {
    waiting.delete(who);
    return event.type in WORDS;
  }
  const isNew = !waiting.has(who);
  waiting.add(who);
  return isNew;
}

function EventLine({ line, isNamed }: { line: Line; isNamed: boolean }) {
  const [before, after] = WORDS[line.type]!;
  const lock =
    line.name &&
    (isNamed ? (
      <a href={href({ lock: line.name })}>
        <Text of={line.name} />
      </a>
    ) : (
      "the lock"
    ));
  return (
    <li>
      <time>{line.time}</time>
      <span>
        <Text of={line.owner ?? "The holder"} /> {before} {lock} {after}
        {/lost/.test(line.type) && `(${ending(line.reason)})`}
        {line.note && (
          <q>
            <Text of={line.note} />
          </q>
        )}
      </span>
    </li>
  );
}

interface Followed {
  namespace: string;
  /** One lock. Otherwise all whose names begin with `prefix`. */
  name?: string;
  prefix?: string;
  /** Is called after each change. */
  onNews?: () => void;
}

/** What happens from now on. */
export function Events({ namespace, name, prefix, onNews }: Followed) {
  const [lines, setLines] = useState<Line[]>([]);
  const [isFlood, setFlood] = useState(false);
  /** What stays while the pointer is there. */
  const [read, setRead] = useState<Line[]>();
  const told = useRef(onNews);
  told.current = onNews;
  useEffect(() => {
    if (isFlood) return;
    const waiting = new Set<string>();
    let stream = new AbortController();
    let after: string | undefined;
    let [timer, failures, second, count] = [0, 0, 0, 0];
    const on = (event: WatchEvent) => {
      after = event.revision ?? after;
      failures = 0;
      const now = Math.floor(performance.now() / 1_000);
      count = now === second ? count + 1 : 1;
      second = now;
      if (count > RATE_MAX) return setFlood(true);
      if (!isNews(event, waiting)) return;
      const line = { ...event, time: new Date().toTimeString().slice(0, 8) };
      setLines((before) => [line, ...before].slice(0, SHOWN_MAX));
      told.current?.();
    };
    const start = async () => {
      stream.abort();
      clearTimeout(timer);
      // A hidden page needs none, and a browser has few connections for all its tabs.
      if (document.hidden) return;
      const { signal } = (stream = new AbortController());
      const target = { namespace, ...(name ? { name } : prefix && { prefix }), ...(after && { after }) };
      await follow(target, on, signal).catch((error) => {
        // The node has forgotten what followed: go on from now.
        if (error instanceof Refusal && error.status < 500) after = undefined;
      });
      if (!signal.aborted) timer = setTimeout(start, Math.min(PAUSE_MS_MAX, 1_000 * 2 ** failures++));
    };
    document.addEventListener("visibilitychange", start);
    start();
    return () => {
      stream.abort();
      clearTimeout(timer);
      document.removeEventListener("visibilitychange", start);
    };
  }, [namespace, name, prefix, isFlood]);
  return (
    <section>
      <h3>Recent events{read && read !== lines && <small> paused while you read</small>}</h3>
      <ol
        class="events"
        tabIndex={0}
        aria-label="Recent events"
        onPointerEnter={() => setRead(lines)}
        onPointerLeave={() => setRead(undefined)}
      >
        {isFlood && (
          <li>
            More than {RATE_MAX} events/s, paused.{" "}
            <button type="button" onClick={() => setFlood(false)}>
              Resume
            </button>
          </li>
        )}
        {(read ?? lines).map((line) => (
          <EventLine key={line.revision + line.type + line.token} line={line} isNamed={!name} />
        ))}
        {!lines.length && !isFlood && <li class="dim">No events yet</li>}
      </ol>
    </section>
  );
}
