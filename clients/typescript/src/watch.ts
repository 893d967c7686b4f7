import type { Watch } from "./api.js";
import { onAbort } from "./common/abort.js";
import { ClusterError } from "./common/errors.js";
import { arrayField } from "./common/fields.js";
import type { Reader, Selector } from "./connection/reader.js";
import { type Holder, type LockEvent, parseChange, parseLeader } from "./lock-info.js";

const FOREVER = Number.POSITIVE_INFINITY;
const GAP_REASONS: ReadonlySet<string> = new Set(["REVISION_GONE", "REVISION_AHEAD"]);

export async function watchEvents(reader: Reader, selector: Selector, signal: AbortSignal | undefined): Promise<Watch<LockEvent>> {
  const { revision } = await reader.read("watch", selector, signal);
  return new Stream(signal, (closed) => eventsAfter(reader, selector, String(revision), closed));
}

export async function watchLeader(reader: Reader, name: string, signal: AbortSignal | undefined): Promise<Watch<Holder | null>> {
  let lock = await reader.read("lock", { name }, signal);
  return new Stream(signal, async function* (closed) {
    let leader = parseLeader(lock);
    yield leader;
    for (;;) {
      for await (const { type } of eventsAfter(reader, { name }, String(lock.revision), closed)) {
        if (type !== "queued" && type !== "wait_ended") break;
      }
      // Reads are linearizable, so this never returns an earlier leader.
      lock = await reader.read("lock", { name }, closed, FOREVER);
      const previous = leader;
      leader = parseLeader(lock);
      if (leader?.token !== previous?.token || leader?.value !== previous?.value || leader?.valueHex !== previous?.valueHex) yield leader;
    }
  });
}

/** Polls only when the consumer needs the next event, so at most one response is buffered. */
async function* eventsAfter(reader: Reader, selector: Selector, start: string, signal: AbortSignal): AsyncGenerator<LockEvent> {
  for (let revision = start; ;) {
    try {
      const response = await reader.poll(selector, revision, signal);
      revision = String(response.revision);
      // Session events have no lock name.
      for (const event of arrayField(response, "events")) if (event.name) yield parseChange(event);
    } catch (error) {
      if (!(error instanceof ClusterError && GAP_REASONS.has(error.reason))) throw error;
      // Restart before reporting the gap, so that no change is missed after the read with which the consumer reacts.
      revision = String((await reader.read("watch", selector, signal, FOREVER)).revision);
      yield { type: "gap", revision };
    }
  }
}

/** Makes a generator closable while it waits. A generator's own `return` is queued behind the pending `next`. */
class Stream<T> implements Watch<T> {
  readonly #closed = new AbortController();
  readonly #signal: AbortSignal | undefined;
  readonly #items: AsyncGenerator<T>;

  constructor(signal: AbortSignal | undefined, generate: (closed: AbortSignal) => AsyncGenerator<T>) {
    this.#signal = signal;
    this.#items = generate(this.#closed.signal);
  }

  async next(): Promise<IteratorResult<T>> {
    const closed = this.#closed.signal;
    if (closed.aborted) return this.return();
    this.#signal?.throwIfAborted();
    const unsubscribe = this.#signal && onAbort(this.#signal, () => this.close());
    try {
      const result = await this.#items.next();
      closed.throwIfAborted();
      return result;
    } catch (error) {
      this.#signal?.throwIfAborted();
      if (closed.aborted) return this.return();
      throw error;
    } finally {
      unsubscribe?.();
    }
  }

  async return(): Promise<IteratorResult<T>> {
    this.close();
    return { done: true, value: undefined };
  }

  close(): void {
    this.#closed.abort();
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.close();
  }
}
