// Texts that others have written, spans of time that go on, and commands to copy.

import { useLayoutEffect, useRef, useState } from "./hooks.js";
import { h } from "./preact.js";
import { route } from "./route.js";
import { plain, quoted, span } from "./words.js";

/** A text from outside. It can neither be markup nor turn round what stands beside it. */
export function Text({ of: text }: { of: string }) {
  const shown = plain(text);
  return (
    <bdi dir="auto" title={shown}>
      {shown}
    </bdi>
  );
}

const ticks = new Set<() => void>();
setInterval(() => document.hidden || ticks.forEach((tick) => tick()), 1_000);

/** A span does not go on for ever without a new answer: nobody knows whether it does. */
const UNCONFIRMED_MS_MAX = 10_000;

/**
 * A span that was `ms` long at the time `at`, and goes on by itself: up, or down to 0. It is written past Preact, so that a tick costs
 * nothing else and moves nothing. `isOwn`: it counts from what this page did or saw, so no answer has to confirm it.
 */
export function Span({ ms, at, isLeft, isOwn }: { ms: number; at: number; isLeft?: boolean; isOwn?: boolean }) {
  const element = useRef<HTMLSpanElement>(null);
  useLayoutEffect(() => {
    const tick = () => {
      const passed = Math.min(performance.now() - at, isOwn ? Infinity : UNCONFIRMED_MS_MAX);
      const text = span(isLeft ? ms - passed : ms + passed);
      if (element.current && element.current.textContent !== text) element.current.textContent = text;
    };
    tick();
    ticks.add(tick);
    return () => void ticks.delete(tick);
  }, [ms, at, isLeft]);
  return <span class="span" ref={element} />;
}

/** How old an answer is, once that matters. Its place is kept. */
export function Age({ at, error }: { at: number; error?: string | undefined }) {
  const [, redraw] = useState(0);
  useLayoutEffect(() => {
    const tick = () => redraw((count) => count + 1);
    ticks.add(tick);
    return () => void ticks.delete(tick);
  }, []);
  const age = performance.now() - at;
  const isOld = at > 0 && (error || age > 2 * UNCONFIRMED_MS_MAX);
  return <span class="age">{isOld ? `Last updated ${span(age)} ago${error ? `: ${error}` : ""}` : ""}</span>;
}

/** Stands in place of an answer that has not come. */
export function NoAnswer({ error }: { error: string | undefined }) {
  return <p class={error ? "empty" : "empty asking"}>{error ?? "Loading…"}</p>;
}

/** The command that says or does the same, to be copied. */
export function Command({ verb, rest = "", isClusterWide }: { verb: string; rest?: string; isClusterWide?: boolean }) {
  const code = useRef<HTMLElement>(null);
  const [isCopied, setCopied] = useState(false);
  const namespace = route.use().namespace;
  const copy = async () => {
    getSelection()?.selectAllChildren(code.current!);
    // Without TLS a browser has no clipboard to offer, but copies what is selected.
    await (navigator.clipboard?.writeText(code.current!.textContent!) ?? document.execCommand("copy"));
    setCopied(true);
    setTimeout(() => setCopied(false), 1_500);
  };
  const where = isClusterWide || namespace === "default" ? "" : ` --namespace ${quoted(namespace)}`;
  return (
    <p class="command">
      <code ref={code}>{`leasehold ${verb}${where}${rest && ` ${rest}`}`}</code>
      <button type="button" onClick={copy}>
        {isCopied ? "Copied" : "Copy"}
      </button>
    </p>
  );
}
