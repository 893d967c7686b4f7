// Force-releasing a lock and cancelling waits: what each would change, and what it did.

import { ApiError, call, type Holder, type Lock } from "./api.js";
import { Dialog } from "./dialog.js";
import { describeGrant } from "./holder.js";
import { useLayoutEffect, useRef } from "./hooks.js";
import { refreshAll } from "./poll.js";
import { Fragment, h, type ComponentChildren } from "./preact.js";
import { Command, Duration, Text } from "./text.js";
import { capacityOf, formatDuration, pluralize, shellOperands, shellQuote } from "./words.js";

/** The number of owners that a sentence names. */
const OWNERS_MAX = 3;

/** Renders "A, B and C still hold it", or nothing. `count` includes holders that the node did not list. */
function RemainingHolders({ holders, count }: { holders: Holder[]; count: number }) {
  if (!count) return null;
  const names = holders.slice(0, OWNERS_MAX).map((holder) => <Text of={holder.owner} />);
  const parts = count > names.length ? [...names, `${count - names.length} more`] : names;
  const separator = (index: number) => (!index ? "" : index < parts.length - 1 ? ", " : " and ");
  return (
    <>
      {parts.map((part, index) => [separator(index), part])} still {count > 1 ? "hold" : "holds"}{" "}
      {holders[0]?.mode === "permits" ? "permits" : "the lock"}.{" "}
    </>
  );
}

const isPaused = ({ semaphore }: Lock) => !!semaphore && !capacityOf(semaphore);

function Consequences({ lock, holder }: { lock: Lock; holder: Holder }) {
  const others = lock.holders.filter(({ token }) => token !== holder.token);
  const otherCount = lock.holder_count - (lock.holders.length - others.length);
  const delayMs = Math.max(holder.lock_delay_ms ?? 0, lock.delay_left_ms);
  // The holder's own upgrade ends with its grant.
  const next = lock.waiters.find((waiter) => waiter.converts !== holder.token && !waiter.oversized);
  const { semaphore } = lock;
  const staysFull = semaphore && semaphore.used_permits - (holder.permits ?? 0) >= capacityOf(semaphore);
  const queueState = lock.waiters.some((waiter) => waiter.oversized) ? "Only oversized waiters are queued" : "The queue is empty";
  return (
    <ul>
      <li>
        <Text of={holder.owner} /> loses {holder.mode === "permits" ? describeGrant(holder, semaphore) : "the lock"} immediately. The
        client is not notified until its next request and may keep writing until then.
      </li>
      {otherCount > 0 && (
        <li>
          <RemainingHolders holders={others} count={otherCount} />
        </li>
      )}
      {delayMs > 0 && <li>The lock cannot be acquired for {formatDuration(delayMs)} (lock delay).</li>}
      {lock.reservations && <li>The minimum hold of an earlier holder still applies.</li>}
      {staysFull && <li>No permit becomes available, because the pool {isPaused(lock) ? "is paused" : "has shrunk"}.</li>}
      {next ? (
        <li>
          <Text of={next.owner} /> is next in the queue.
        </li>
      ) : (
        !otherCount && !delayMs && !lock.reservations && !staysFull && <li>{queueState}, so the lock will be free.</li>
      )}
    </ul>
  );
}

export interface ForceReleaseResult {
  holder: Holder;
  /** The lock as it was shown when the user confirmed. */
  before: Lock;
  /** False if the holder had already lost the lock. */
  wasReleased: boolean;
}

interface ForceReleaseDialogProps {
  lock: Lock;
  holder: Holder;
  onDone: (result: ForceReleaseResult) => void;
  onClose: () => void;
}

export function ForceReleaseDialog({ lock, holder, onDone, onClose }: ForceReleaseDialogProps) {
  const run = async (credential: string, reason: string) => {
    const request = { namespace: lock.namespace, name: lock.name, token: holder.token, reason };
    const { released } = await call<{ released: boolean }>("force-release", request, credential);
    return { holder, before: lock, wasReleased: released };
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
      onDone={onDone}
      onClose={onClose}
    >
      <Consequences lock={lock} holder={holder} />
    </Dialog>
  );
}

/** Who has acquired the lock since `before`, who has kept it, and what else blocks it. */
function Changes({ before, lock, fetchedAt }: { before: Lock; lock: Lock; fetchedAt: number }) {
  const earlierTokens = new Set(before.holders.map(({ token }) => token));
  // If the node truncated the list, an unknown token may belong to an old holder.
  const isComplete = before.holder_count === before.holders.length;
  const successors = lock.holders.filter(({ token }) => isComplete && !earlierTokens.has(token));
  const remaining = lock.holders.filter((holder) => !successors.includes(holder));
  const idleState = isPaused(lock) ? "The pool is still paused." : "It is now free.";
  return (
    <>
      {successors.slice(0, OWNERS_MAX).map((holder) => [<Text of={holder.owner} />, ` now holds ${describeGrant(holder, lock.semaphore)}. `])}
      {successors.length > OWNERS_MAX && `${successors.length - OWNERS_MAX} more acquired it too. `}
      <RemainingHolders holders={remaining} count={lock.holder_count - successors.length} />
      {lock.delay_left_ms > 0 && (
        <>
          It cannot be acquired for another <Duration ms={lock.delay_left_ms} at={fetchedAt} isCountdown /> (lock delay).
        </>
      )}
      {!lock.holder_count && !lock.delay_left_ms && (lock.reservations ? "A minimum hold still applies." : idleState)}
    </>
  );
}

/** Takes the focus, because the button that opened the dialog may be gone. */
function Outcome({ children }: { children: ComponentChildren }) {
  const paragraph = useRef<HTMLParagraphElement>(null);
  useLayoutEffect(() => paragraph.current!.focus(), []);
  return (
    <p class="outcome" role="status" tabIndex={-1} ref={paragraph}>
      {children}
    </p>
  );
}

export function ForceReleaseOutcome({ result, lock, fetchedAt }: { result: ForceReleaseResult; lock: Lock; fetchedAt: number }) {
  const { holder, before, wasReleased } = result;
  const predatesRelease = lock.holders.some(({ token }) => token === holder.token);
  return (
    <Outcome>
      {wasReleased ? "Released from " : "The lock was no longer held by "}
      <Text of={holder.owner} />. {!predatesRelease && <Changes before={before} lock={lock} fetchedAt={fetchedAt} />}
    </Outcome>
  );
}

export interface CancelResult {
  owner: string;
  cancelled: number;
  /** Distinguishes repeated results for one owner. */
  doneAt: number;
}

interface CancelWaitDialogProps {
  lock: Lock;
  owner: string;
  onDone: (result: CancelResult) => void;
  onClose: () => void;
}

/** Cancels all waits of an owner for one lock. */
export function CancelWaitDialog({ lock, owner, onDone, onClose }: CancelWaitDialogProps) {
  /** Includes the attempts that were partly denied. */
  const total = useRef(0);
  const run = async (credential: string) => {
    const request = { namespace: lock.namespace, name: lock.name, owner };
    const { cancelled, denied } = await call<{ cancelled: number; denied: number }>("cancel", request, credential);
    total.current += cancelled;
    if (!denied) return { owner, cancelled: total.current, doneAt: performance.now() };
    refreshAll();
    // The status keeps the dialog open, and makes it prompt for another credential.
    const done = total.current ? `Cancelled ${pluralize(total.current, "wait")}. ` : "";
    const rest = `${pluralize(denied, "waiter")} of another principal ${denied === 1 ? "is" : "are"} still queued.`;
    throw new ApiError(403, "ACCESS_DENIED", `${done}${rest} Enter that principal's token or an admin token.`);
  };
  const count = lock.waiters.filter((waiter) => waiter.owner === owner).length;
  const isComplete = lock.waiters.length === lock.waiter_count;
  const ownerName = <Text of={owner} />;
  const ownerFlag = `--owner${owner.startsWith("-") ? "=" : " "}${shellQuote(owner)}`;
  return (
    <Dialog
      title={
        <>
          Cancel the {count > 1 ? "waits" : "wait"} of {ownerName} for <Text of={lock.name} /> in namespace <Text of={lock.namespace} />?
        </>
      }
      label={count > 1 ? "Cancel waits" : "Cancel wait"}
      dismissLabel="Keep waiting"
      acceptsUseRole
      command={() => <Command subcommand="cancel" rest={`${ownerFlag} ${shellOperands(lock.name)}`} />}
      run={run}
      onDone={onDone}
      onClose={onClose}
    >
      <ul>
        {count || !isComplete ? (
          <li>
            This removes every waiter with this owner from the queue: currently {!isComplete && "at least "}
            {count} of {pluralize(lock.waiter_count, "waiter")}.
          </li>
        ) : (
          <li class="warn">{ownerName} is no longer queued.</li>
        )}
        <li>A cancelled request fails with an error, and also stops waiting for its other locks.</li>
        <li>No holder loses the lock.</li>
      </ul>
    </Dialog>
  );
}

export function CancelOutcome({ result: { owner, cancelled }, lock }: { result: CancelResult; lock: Lock }) {
  return (
    <Outcome>
      {cancelled ? `Cancelled ${pluralize(cancelled, "wait")} of ` : "Nothing was cancelled: "}
      <Text of={owner} />
      {cancelled ? "." : " was no longer queued."}
      {lock.holders.some((holder) => holder.owner === owner) && " A client with this owner holds the lock."}
    </Outcome>
  );
}
