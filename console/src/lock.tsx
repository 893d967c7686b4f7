import { call, type Holder, type Lock, type Locks, type Waiter } from "./api.js";
import { Dialog } from "./dialog.js";
import { Events } from "./events.js";
import { HistoryOf } from "./history.js";
import { HolderCard, useRenewals } from "./holder.js";
import { useLayoutEffect, useRef, useState } from "./hooks.js";
import { modeText } from "./list.js";
import { Fragment, h, type ComponentChildren } from "./preact.js";
import { askAgain, usePoll, type Poll } from "./poll.js";
import { ChainOf } from "./root.js";
import { href, route } from "./route.js";
import { Age, Command, NoAnswer, Span, Text } from "./text.js";
import { ending, operands, quoted } from "./words.js";

const POLL_MS = 3_000;
/** Of a crowd, so many are shown at first. */
const FEW = 10;

/** A part that never gets lower, so that what stands below it does not jump up. */
function Still({ children }: { children: ComponentChildren }) {
  const part = useRef<HTMLElement>(null);
  useLayoutEffect(() => {
    part.current!.style.minHeight = `${part.current!.offsetHeight}px`;
  });
  return <section ref={part}>{children}</section>;
}

/** The first few, and a button for the others. */
function Few<T>({ of, count, children }: { of: T[]; count: number; children: (item: T) => ComponentChildren }) {
  const [isAll, setAll] = useState(false);
  const shown = isAll ? of : of.slice(0, FEW);
  return (
    <ol>
      {shown.map(children)}
      {count > shown.length && (
        <li>{isAll ? `and ${count - shown.length} more` : <button onClick={() => setAll(true)}>Show all {count}</button>}</li>
      )}
    </ol>
  );
}

function Queue({ lock, at }: { lock: Lock; at: number }) {
  const line = (waiter: Waiter) => (
    <li key={waiter.position} class="waiter">
      <span class="n">{waiter.position}.</span>
      <span>
        <Text of={waiter.owner} />
        <small>
          {modeText(waiter)}
          {waiter.converts && " upgrading to exclusive"}
        </small>
      </span>
      <Span ms={waiter.waited_ms} at={at} />
    </li>
  );
  return (
    <>
      <h3>{lock.waiter_count ? `Queue (${lock.waiter_count})` : "Queue (empty)"}</h3>
      <Few of={lock.waiters} count={lock.waiter_count}>
        {line}
      </Few>
    </>
  );
}

interface Taken {
  from: Holder;
  /** Otherwise the holder had lost the lock before. */
  isDone: boolean;
}

/** What came of it when a lock was taken away. */
function Outcome({ taken: { from, isDone }, lock, at }: { taken: Taken; lock: Lock; at: number }) {
  const words = useRef<HTMLParagraphElement>(null);
  useLayoutEffect(() => words.current!.focus(), []);
  // Tokens only grow.
  const next = lock.holders.find((holder) => BigInt(holder.token) > BigInt(from.token));
  return (
    <p class="outcome" role="status" tabIndex={-1} ref={words}>
      {isDone ? "Released from " : "The lock was no longer held by "}
      <Text of={from.owner} />.{" "}
      {next ? (
        <>
          <Text of={next.owner} /> now holds it.
        </>
      ) : lock.delay_left_ms ? (
        <>
          It cannot be acquired for another <Span ms={lock.delay_left_ms} at={at} isLeft /> (lock delay).
        </>
      ) : (
        !lock.holders.length && "It is now free."
      )}
    </p>
  );
}

function Take({ lock, holder, onDone, onEnd }: { lock: Lock; holder: Holder; onDone: (isDone: boolean) => void; onEnd: () => void }) {
  const { namespace } = route.value;
  const next = lock.waiters.find((waiter) => !waiter.converts);
  const run = async (credential: string, reason: string) => {
    const wanted = { namespace, name: lock.name, token: holder.token, reason };
    onDone((await call<{ released: boolean }>("force-release", wanted, credential)).released);
  };
  const who = <Text of={holder.owner} />;
  const command = (reason: string) => (
    <Command verb="force-release" rest={`--reason ${quoted(reason || "…")} ${operands(lock.name, holder.token)}`} />
  );
  return (
    <Dialog
      title={
        <>
          Force-release <Text of={lock.name} />, held by {who}?
        </>
      }
      label="Force release"
      toldTo={who}
      command={command}
      run={run}
      onEnd={onEnd}
    >
      <ul>
        <li>{who} loses the lock immediately. The client is not notified until its next request and may keep writing until then.</li>
        <li>
          {next ? (
            <>
              <Text of={next.owner} /> is next in the queue.
            </>
          ) : (
            "The queue is empty, so the lock will be free."
          )}
        </li>
      </ul>
    </Dialog>
  );
}

function Answered({ lock, at, top }: { lock: Lock; at: number; top: Poll<Locks> }) {
  const [asked, ask] = useState<Holder>();
  const [taken, setTaken] = useState<Taken>();
  const renewed = useRenewals(lock.holders, at);
  const { last_lost: lost } = lock;
  const done = (isDone: boolean) => {
    setTaken({ from: asked!, isDone });
    askAgain();
  };
  return (
    <>
      {taken && <Outcome key={taken.from.token} taken={taken} lock={lock} at={at} />}
      {/* What somebody did here may move things. */}
      <div key={taken && lock.holders[0]?.token}>
        <Still>
          {lock.delay_left_ms > 0 && (
            <p class="warn">
              Cannot be acquired for another <Span ms={lock.delay_left_ms} at={at} isLeft /> (lock delay).
            </p>
          )}
          {!lock.holders.length && !lock.delay_left_ms && <p>Not held.</p>}
          <Few of={lock.holders} count={lock.holder_count}>
            {(holder) => <HolderCard key={holder.token} holder={holder} at={at} renewed={renewed(holder)} onTake={() => ask(holder)} />}
          </Few>
        </Still>
        <Still>{lock.waiter_count > 0 && <ChainOf start={{ lock, at }} top={top} />}</Still>
        <Still>
          <Queue lock={lock} at={at} />
        </Still>
        {lost && (
          <p class="dim before">
            Previous holder: token {lost.token}, {ending(lost.reason)} <Span ms={lost.ago_ms} at={at} /> ago
            {lost.note && (
              <q>
                <Text of={lost.note} />
              </q>
            )}
          </p>
        )}
      </div>
      {asked && <Take lock={lock} holder={asked} onDone={done} onEnd={() => ask(undefined)} />}
    </>
  );
}

/** One lock in full. */
export function LockPanel({ namespace, name, top }: { namespace: string; name: string; top: Poll<Locks> }) {
  const { data, at, error, again } = usePoll<Lock>("lock", { namespace, name }, POLL_MS);
  // What the list says is shown until the first answer.
  const [listed] = useState({ lock: top.data?.locks.find((lock) => lock.namespace === namespace && lock.name === name), at: top.at });
  const shown = data ? { lock: data, at } : listed;
  const title = useRef<HTMLHeadingElement>(null);
  useLayoutEffect(() => title.current!.focus({ preventScroll: true }), []);
  return (
    <aside class="panel" aria-labelledby="lock">
      <header>
        <h2 id="lock" tabIndex={-1} ref={title}>
          <Text of={name} />
        </h2>
        <a class="close" href={href({ lock: "" })} aria-label="Close">
          ×
        </a>
      </header>
      <Age at={shown.lock ? shown.at : 0} error={error} />
      {shown.lock ? <Answered lock={shown.lock} at={shown.at} top={top} /> : <NoAnswer error={error} />}
      {shown.lock && <HistoryOf namespace={namespace} name={name} />}
      {shown.lock && <Events namespace={namespace} name={name} onNews={again} />}
      <Command verb="get" rest={operands(name)} />
    </aside>
  );
}
