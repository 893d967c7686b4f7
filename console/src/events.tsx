import { readCredential, ApiError, send, type WatchEvent } from "./api.js";
import { useEffect, useRef, useState } from "./hooks.js";
import { h } from "./preact.js";
import { href } from "./route.js";
import { Text } from "./text.js";
import { describeEndReason } from "./words.js";

const SHOWN_MAX = 100;
/** Events per second above which the stream is paused. Higher rates are unreadable and put needless load on the node. */
const RATE_MAX = 500;
const BACKOFF_MS_MAX = 30_000;

/** The text before and after the lock name, by event type. */
const EVENT_PHRASES: Record<string, [string, string?]> = {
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

interface EventRow extends WatchEvent {
  time: string;
}

/**
 * Reads server-sent events until the stream ends. `EventSource` cannot be used, because it supports neither POST nor an authorization
 * header.
 */
async function streamEvents(target: object, handleEvent: (event: WatchEvent) => void, signal: AbortSignal): Promise<void> {
  const response = await send("events", target, readCredential.value, signal);
  const text = response.body!.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  for (let read = await text.read(); !read.done; read = await text.read()) {
    const blocks = (rest + read.value).split(/\r?\n\r?\n/);
    rest = blocks.pop()!;
    for (const block of blocks) {
      const data = block.split(/\r?\n/).filter((line) => line.startsWith("data:"));
      if (data.length) handleEvent(JSON.parse(data.map((line) => line.slice(5)).join("\n")));
    }
  }
}

/** Returns whether to display an event. Repeated `queued` events are skipped, because the waiter keeps its queue position. */
function shouldShow(event: WatchEvent, waiting: Set<string>): boolean {
  const waiterKey = `${event.lease ?? ""}\n${event.owner ?? ""}`;
  if (event.type !== "queued") {
    waiting.delete(waiterKey);
    return event.type in EVENT_PHRASES;
  }
  const isNew = !waiting.has(waiterKey);
  waiting.add(waiterKey);
  return isNew;
}

function EventLine({ line, showsLockName }: { line: EventRow; showsLockName: boolean }) {
  const [before, after] = EVENT_PHRASES[line.type]!;
  const lock =
    line.name &&
    (showsLockName ? (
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
        {/lost/.test(line.type) && `(${describeEndReason(line.reason)})`}
        {line.note && (
          <q>
            <Text of={line.note} />
          </q>
        )}
      </span>
    </li>
  );
}

interface EventsProps {
  namespace: string;
  /** The lock to watch. If omitted, all locks whose names start with `prefix` are watched. */
  name?: string;
  prefix?: string;
  /** Called after each displayed event. */
  onEvent?: () => void;
}

/** A live feed of events, starting when the component mounts. */
export function Events({ namespace, name, prefix, onEvent }: EventsProps) {
  const [lines, setLines] = useState<EventRow[]>([]);
  const [isThrottled, setThrottled] = useState(false);
  /** The lines to keep showing while the pointer is over the list. */
  const [frozenLines, setFrozenLines] = useState<EventRow[]>();
  const onEventRef = useRef(onEvent);
  onEventRef.current = onEvent;
  useEffect(() => {
    if (isThrottled) return;
    const waiting = new Set<string>();
    let stream = new AbortController();
    let after: string | undefined;
    let [timer, failures, second, count] = [0, 0, 0, 0];
    const handleEvent = (event: WatchEvent) => {
      after = event.revision ?? after;
      failures = 0;
      const now = Math.floor(performance.now() / 1_000);
      count = now === second ? count + 1 : 1;
      second = now;
      if (count > RATE_MAX) return setThrottled(true);
      if (!shouldShow(event, waiting)) return;
      const line = { ...event, time: new Date().toTimeString().slice(0, 8) };
      setLines((before) => [line, ...before].slice(0, SHOWN_MAX));
      onEventRef.current?.();
    };
    const start = async () => {
      stream.abort();
      clearTimeout(timer);
      // Do not stream while the page is hidden, because all tabs share the browser's few connections per host.
      if (document.hidden) return;
      const { signal } = (stream = new AbortController());
      const target = { namespace, ...(name ? { name } : prefix && { prefix }), ...(after && { after }) };
      await streamEvents(target, handleEvent, signal).catch((error) => {
        // The node no longer has the events after that revision, so resume from the present.
        if (error instanceof ApiError && error.status < 500) after = undefined;
      });
      if (!signal.aborted) timer = setTimeout(start, Math.min(BACKOFF_MS_MAX, 1_000 * 2 ** failures++));
    };
    document.addEventListener("visibilitychange", start);
    start();
    return () => {
      stream.abort();
      clearTimeout(timer);
      document.removeEventListener("visibilitychange", start);
    };
  }, [namespace, name, prefix, isThrottled]);
  return (
    <section>
      <h3>Recent events{frozenLines && frozenLines !== lines && <small> paused while you read</small>}</h3>
      <ol
        class="events"
        tabIndex={0}
        aria-label="Recent events"
        onPointerEnter={() => setFrozenLines(lines)}
        onPointerLeave={() => setFrozenLines(undefined)}
      >
        {isThrottled && (
          <li>
            More than {RATE_MAX} events/s, paused.{" "}
            <button type="button" onClick={() => setThrottled(false)}>
              Resume
            </button>
          </li>
        )}
        {(frozenLines ?? lines).map((line) => (
          <EventLine key={line.revision + line.type + line.token} line={line} showsLockName={!name} />
        ))}
        {!lines.length && !isThrottled && <li class="dim">No events yet</li>}
      </ol>
    </section>
  );
}
