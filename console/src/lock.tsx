import type { Holder, Lock, Locks, Semaphore, Waiter } from "./api.js";
import { countBlocked } from "./chain.js";
import { Events } from "./events.js";
import { CancelOutcome, CancelWaitDialog, ForceReleaseDialog, ForceReleaseOutcome } from "./force.js";
import type { CancelResult, ForceReleaseResult } from "./force.js";
import { LockHistory } from "./history.js";
import { HolderCard } from "./holder.js";
import { useLayoutEffect, useRef, useState } from "./hooks.js";
import { formatMode, LockName } from "./list.js";
import { Fragment, h, type ComponentChildren } from "./preact.js";
import { refreshAll, usePoll, type Poll } from "./poll.js";
import { BlockingChain } from "./root.js";
import { href } from "./route.js";
import { InNamespace, OtherNamespaces } from "./scope.js";
import { StaleNotice, Command, Placeholder, Duration, Text } from "./text.js";
import { capacityOf, describeEndReason, formatDraining, formatPermits, formatStoredLimit, shellOperands } from "./words.js";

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

function Pool({ semaphore }: { semaphore: Semaphore }) {
  const draining = formatDraining(semaphore);
  const used = formatPermits({ mode: "permits", permits: semaphore.used_permits }, semaphore);
  return (
    <div class="pool">
      <p>
        Semaphore: <strong>{formatStoredLimit(semaphore)}</strong>
      </p>
      <p>
        {used} in use{draining && [", ", <span class="warn">{draining}</span>]}
      </p>
      {!capacityOf(semaphore) && <p class="warn">No permits are granted until an admin changes the stored limit.</p>}
    </div>
  );
}

function Queue({ lock, fetchedAt, onCancel }: { lock: Lock; fetchedAt: number; onCancel: (owner: string) => void }) {
  // In a paused pool every request for permits is oversized, which the summary above the queue already explains.
  const isExplained = (waiter: Waiter) => waiter.mode === "permits" && lock.semaphore && !capacityOf(lock.semaphore);
  const line = (waiter: Waiter) => (
    <li key={waiter.position} class="waiter">
      <span class="n">{waiter.position}.</span>
      <span>
        <Text of={waiter.owner} />
        <small>
          {formatMode(waiter, lock.semaphore)}
          {waiter.converts && " upgrading to exclusive"}
        </small>{" "}
        {!!waiter.priority && <span class="badge running">priority {waiter.priority}</span>}
      </span>
      <Duration ms={waiter.waited_ms} at={fetchedAt} />
      <button type="button" class="act" data-cancel onClick={() => onCancel(waiter.owner)}>
        Cancel wait…
      </button>
      {waiter.oversized && !isExplained(waiter) && (
        <small class="warn">Oversized: needs more permits than a stored limit allows, so others pass it.</small>
      )}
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

interface LockDetailsProps {
  lock: Lock;
  fetchedAt: number;
  isStale: boolean;
  contended: Poll<Locks>;
}

function LockDetails({ lock, fetchedAt, isStale, contended }: LockDetailsProps) {
  const [selected, select] = useState<Holder>();
  const [ownerToCancel, setOwnerToCancel] = useState<string>();
  const [result, setResult] = useState<ForceReleaseResult | CancelResult>();
  const { last_lost: lost, semaphore } = lock;
  const done = (result: ForceReleaseResult | CancelResult) => {
    setResult(result);
    refreshAll();
  };
  return (
    <>
      {result &&
        ("holder" in result ? (
          <ForceReleaseOutcome key={result.holder.token} result={result} lock={lock} fetchedAt={fetchedAt} />
        ) : (
          <CancelOutcome key={result.doneAt} result={result} lock={lock} />
        ))}
      {semaphore && <Pool semaphore={semaphore} />}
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
                  <Text of={reservation.owner} />, token {reservation.token}).<small>{formatMode(reservation, semaphore)}</small>
                </li>
              )}
            </ExpandableList>
          )}
          <ExpandableList of={lock.holders} count={lock.holder_count}>
            {(holder) => (
              <HolderCard
                key={holder.token}
                holder={holder}
                semaphore={semaphore}
                fetchedAt={fetchedAt}
                isStale={isStale}
                onForceRelease={() => select(holder)}
              />
            )}
          </ExpandableList>
        </NonShrinkingSection>
        <NonShrinkingSection>
          {countBlocked(lock) > 0 && <BlockingChain start={{ lock, fetchedAt }} contended={contended} />}
        </NonShrinkingSection>
        <NonShrinkingSection>
          <Queue lock={lock} fetchedAt={fetchedAt} onCancel={setOwnerToCancel} />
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
      {ownerToCancel !== undefined && (
        <CancelWaitDialog lock={lock} owner={ownerToCancel} onDone={done} onClose={() => setOwnerToCancel(undefined)} />
      )}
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
      {shown.lock ? (
        <LockDetails lock={shown.lock} fetchedAt={shown.fetchedAt} isStale={!!error} contended={contended} />
      ) : (
        <Placeholder error={error} />
      )}
      {shown.lock && <LockHistory namespace={namespace} name={name} hasStoredLimit={!!shown.lock.semaphore} />}
      {shown.lock && <Events namespace={namespace} name={name} onEvent={refresh} />}
      <Command subcommand="get" rest={shellOperands(name)} />
    </aside>
  );
}
