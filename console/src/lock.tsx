import { call, type Holder, type Lock, type Locks, type Waiter } from "./api.js";
import { Dialog } from "./dialog.js";
import { Events } from "./events.js";
import { LockHistory } from "./history.js";
import { HolderCard, useRenewals } from "./holder.js";
import { useLayoutEffect, useRef, useState } from "./hooks.js";
import { formatMode, LockName } from "./list.js";
import { Fragment, h, type ComponentChildren } from "./preact.js";
import { refreshAll, usePoll, type Poll } from "./poll.js";
import { BlockingChain } from "./root.js";
import { href, route } from "./route.js";
import { InNamespace, OtherNamespaces } from "./scope.js";
import { StaleNotice, Command, Placeholder, Duration, Text } from "./text.js";
import { describeEndReason, shellOperands, shellQuote } from "./words.js";

const POLL_MS = 3_000;
/** The number of holders or waiters shown until the list is expanded. */
const COLLAPSED_COUNT = 10;

/** A section whose height never decreases, so that the content below it does not jump. */
function NonShrinkingSection({ children }: { children: ComponentChildren }) {
  const section = useRef<HTMLElement>(null);
  useLayoutEffect(() => {
    section.current!.style.minHeight = `${section.current!.offsetHeight}px`;
  });
  return <section ref={section}>{children}</section>;
}

/** Shows the first few items, with a button that reveals the rest. */
function ExpandableList<T>({ of, count, children }: { of: T[]; count: number; children: (item: T) => ComponentChildren }) {
  const [isExpanded, setExpanded] = useState(false);
  const shown = isExpanded ? of : of.slice(0, COLLAPSED_COUNT);
  return (
    <ol>
      {shown.map(children)}
      {count > shown.length && (
        <li>{isExpanded ? `and ${count - shown.length} more` : <button onClick={() => setExpanded(true)}>Show all {count}</button>}</li>
      )}
    </ol>
  );
}

function Queue({ lock, fetchedAt }: { lock: Lock; fetchedAt: number }) {
  const line = (waiter: Waiter) => (
    <li key={waiter.position} class="waiter">
      <span class="n">{waiter.position}.</span>
      <span>
        <Text of={waiter.owner} />
        <small>
          {formatMode(waiter)}
          {waiter.converts && " upgrading to exclusive"}
        </small>
      </span>
      <Duration ms={waiter.waited_ms} at={fetchedAt} />
    </li>
  );
  return (
    <>
      <h3>{lock.waiter_count ? `Queue (${lock.waiter_count})` : "Queue (empty)"}</h3>
      <ExpandableList of={lock.waiters} count={lock.waiter_count}>
        {line}
      </ExpandableList>
    </>
  );
}

interface ForceReleaseResult {
  previousHolder: Holder;
  /** False if the holder had already lost the lock. */
  wasReleased: boolean;
}

function ForceReleaseOutcome({
  result: { previousHolder, wasReleased },
  lock,
  fetchedAt,
}: {
  result: ForceReleaseResult;
  lock: Lock;
  fetchedAt: number;
}) {
  const paragraph = useRef<HTMLParagraphElement>(null);
  useLayoutEffect(() => paragraph.current!.focus(), []);
  // Fencing tokens increase, so a higher token identifies a later holder.
  const next = lock.holders.find((holder) => BigInt(holder.token) > BigInt(previousHolder.token));
  return (
    <p class="outcome" role="status" tabIndex={-1} ref={paragraph}>
      {wasReleased ? "Released from " : "The lock was no longer held by "}
      <Text of={previousHolder.owner} />.{" "}
      {next ? (
        <>
          <Text of={next.owner} /> now holds it.
        </>
      ) : lock.delay_left_ms ? (
        <>
          It cannot be acquired for another <Duration ms={lock.delay_left_ms} at={fetchedAt} isCountdown /> (lock delay).
        </>
      ) : (
        !lock.holders.length && !lock.reservations && "It is now free."
      )}
    </p>
  );
}

function ForceReleaseDialog({
  lock,
  holder,
  onDone,
  onClose,
}: {
  lock: Lock;
  holder: Holder;
  onDone: (wasReleased: boolean) => void;
  onClose: () => void;
}) {
  const { namespace } = route.value;
  const next = lock.waiters.find((waiter) => !waiter.converts);
  const run = async (credential: string, reason: string) => {
    const request = { namespace, name: lock.name, token: holder.token, reason };
    onDone((await call<{ released: boolean }>("force-release", request, credential)).released);
  };
  const ownerName = <Text of={holder.owner} />;
  const command = (reason: string) => (
    <Command subcommand="force-release" rest={`--reason ${shellQuote(reason || "…")} ${shellOperands(lock.name, holder.token)}`} />
  );
  return (
    <Dialog
      title={
        <>
          Force-release <Text of={lock.name} />, held by {ownerName}?
        </>
      }
      label="Force release"
      reasonRecipient={ownerName}
      command={command}
      run={run}
      onClose={onClose}
    >
      <ul>
        <li>{ownerName} loses the lock immediately. The client is not notified until its next request and may keep writing until then.</li>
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

function LockDetails({ lock, fetchedAt, contended }: { lock: Lock; fetchedAt: number; contended: Poll<Locks> }) {
  const [selected, select] = useState<Holder>();
  const [result, setResult] = useState<ForceReleaseResult>();
  const lastRenewalOf = useRenewals(lock.holders, fetchedAt);
  const { last_lost: lost } = lock;
  const done = (wasReleased: boolean) => {
    setResult({ previousHolder: selected!, wasReleased });
    refreshAll();
  };
  return (
    <>
      {result && <ForceReleaseOutcome key={result.previousHolder.token} result={result} lock={lock} fetchedAt={fetchedAt} />}
      {/* After a force-release, changing the key resets the section heights. */}
      <div key={result && lock.holders[0]?.token}>
        <NonShrinkingSection>
          {lock.delay_left_ms > 0 && (
            <p class="warn">
              Cannot be acquired for another <Duration ms={lock.delay_left_ms} at={fetchedAt} isCountdown /> (lock delay).
            </p>
          )}
          {!lock.holders.length && !lock.delay_left_ms && (
            <p>
              Not held
              <InNamespace name={lock.namespace} />.
              <OtherNamespaces namespace={lock.namespace} prefix={lock.name} isExact />
            </p>
          )}
          {lock.reservations && (
            <ExpandableList of={lock.reservations} count={lock.reservations.length}>
              {(reservation) => (
                <li key={reservation.token} class="warn">
                  Reserved for another <Duration ms={reservation.left_ms} at={fetchedAt} isCountdown /> (minimum hold of{" "}
                  <Text of={reservation.owner} />, token {reservation.token}).<small>{formatMode(reservation)}</small>
                </li>
              )}
            </ExpandableList>
          )}
          <ExpandableList of={lock.holders} count={lock.holder_count}>
            {(holder) => (
              <HolderCard
                key={holder.token}
                holder={holder}
                fetchedAt={fetchedAt}
                lastRenewal={lastRenewalOf(holder)}
                onForceRelease={() => select(holder)}
              />
            )}
          </ExpandableList>
        </NonShrinkingSection>
        <NonShrinkingSection>
          {lock.waiter_count > 0 && <BlockingChain start={{ lock, fetchedAt }} contended={contended} />}
        </NonShrinkingSection>
        <NonShrinkingSection>
          <Queue lock={lock} fetchedAt={fetchedAt} />
        </NonShrinkingSection>
        {lost && (
          <p class="dim before">
            Previous holder: token {lost.token}, {describeEndReason(lost.reason)} <Duration ms={lost.ago_ms} at={fetchedAt} /> ago
            {lost.note && (
              <q>
                <Text of={lost.note} />
              </q>
            )}
          </p>
        )}
      </div>
      {selected && <ForceReleaseDialog lock={lock} holder={selected} onDone={done} onClose={() => select(undefined)} />}
    </>
  );
}

/** The detail panel for one lock. */
export function LockPanel({ namespace, name, contended }: { namespace: string; name: string; contended: Poll<Locks> }) {
  const { data, fetchedAt, error, refresh } = usePoll<Lock>("lock", { namespace, name }, POLL_MS);
  // Show the data from the list until the first response arrives.
  const [listed] = useState({
    lock: contended.data?.locks.find((lock) => lock.namespace === namespace && lock.name === name),
    fetchedAt: contended.fetchedAt,
  });
  const shown = data ? { lock: data, fetchedAt } : listed;
  const title = useRef<HTMLHeadingElement>(null);
  useLayoutEffect(() => title.current!.focus({ preventScroll: true }), []);
  return (
    <aside class="panel" aria-labelledby="lock">
      <header>
        <h2 id="lock" tabIndex={-1} ref={title}>
          <LockName lock={{ namespace, name }} />
        </h2>
        <a class="close" href={href({ lock: "" })} aria-label="Close">
          ×
        </a>
      </header>
      <StaleNotice fetchedAt={shown.lock ? shown.fetchedAt : 0} error={error} />
      {shown.lock ? <LockDetails lock={shown.lock} fetchedAt={shown.fetchedAt} contended={contended} /> : <Placeholder error={error} />}
      {shown.lock && <LockHistory namespace={namespace} name={name} />}
      {shown.lock && <Events namespace={namespace} name={name} onEvent={refresh} />}
      <Command subcommand="get" rest={shellOperands(name)} />
    </aside>
  );
}
