// Force-releasing a lock: what would remain of it, and what did.

import { call, type Holder, type Lock } from "./api.js";
import { Dialog } from "./dialog.js";
import { describeGrant } from "./holder.js";
import { useLayoutEffect, useRef } from "./hooks.js";
import { Fragment, h } from "./preact.js";
import { Command, Duration, Text } from "./text.js";
import { formatDuration, shellOperands, shellQuote } from "./words.js";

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

function Consequences({ lock, holder }: { lock: Lock; holder: Holder }) {
  const others = lock.holders.filter(({ token }) => token !== holder.token);
  const otherCount = lock.holder_count - (lock.holders.length - others.length);
  const delayMs = Math.max(holder.lock_delay_ms ?? 0, lock.delay_left_ms);
  // The holder's own upgrade ends with its grant.
  const next = lock.waiters.find((waiter) => waiter.converts !== holder.token);
  return (
    <ul>
      <li>
        <Text of={holder.owner} /> loses {holder.mode === "permits" ? describeGrant(holder) : "the lock"} immediately. The client is not
        notified until its next request and may keep writing until then.
      </li>
      {otherCount > 0 && (
        <li>
          <RemainingHolders holders={others} count={otherCount} />
        </li>
      )}
      {delayMs > 0 && <li>The lock cannot be acquired for {formatDuration(delayMs)} (lock delay).</li>}
      {lock.reservations && <li>The minimum hold of an earlier holder still applies.</li>}
      {next ? (
        <li>
          <Text of={next.owner} /> is next in the queue.
        </li>
      ) : (
        !otherCount && !delayMs && !lock.reservations && <li>The queue is empty, so the lock will be free.</li>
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
  return (
    <>
      {successors.slice(0, OWNERS_MAX).map((holder) => [<Text of={holder.owner} />, ` now holds ${describeGrant(holder)}. `])}
      {successors.length > OWNERS_MAX && `${successors.length - OWNERS_MAX} more acquired it too. `}
      <RemainingHolders holders={remaining} count={lock.holder_count - successors.length} />
      {lock.delay_left_ms > 0 && (
        <>
          It cannot be acquired for another <Duration ms={lock.delay_left_ms} at={fetchedAt} isCountdown /> (lock delay).
        </>
      )}
      {!lock.holder_count && !lock.delay_left_ms && (lock.reservations ? "A minimum hold still applies." : "It is now free.")}
    </>
  );
}

export function ForceReleaseOutcome({ result, lock, fetchedAt }: { result: ForceReleaseResult; lock: Lock; fetchedAt: number }) {
  const { holder, before, wasReleased } = result;
  const paragraph = useRef<HTMLParagraphElement>(null);
  useLayoutEffect(() => paragraph.current!.focus(), []);
  const predatesRelease = lock.holders.some(({ token }) => token === holder.token);
  return (
    <p class="outcome" role="status" tabIndex={-1} ref={paragraph}>
      {wasReleased ? "Released from " : "The lock was no longer held by "}
      <Text of={holder.owner} />. {!predatesRelease && <Changes before={before} lock={lock} fetchedAt={fetchedAt} />}
    </p>
  );
}
