// Texts that others have written, spans of time that go on, and commands to copy.

import { useLayoutEffect, useRef, useState } from "./hooks.js";
import { h } from "./preact.js";
import { route } from "./route.js";
import { escapeInvisible, shellQuote, formatDuration } from "./words.js";

/** A text from outside. It can neither be markup nor turn round what stands beside it. */
export function Text({ of: text }: { of: string }) {
  const shown = escapeInvisible(text);
  return (
    <bdi dir="auto" title={shown}>
      {shown}
    </bdi>
  );
}

const ticks = new Set<() => void>();
setInterval(() => document.hidden || ticks.forEach((tick) => tick()), 1_000);

/** A span does not go on for ever without a new answer: nobody knows whether it does. */
const EXTRAPOLATION_MS_MAX = 10_000;

/**
 * A span that was `ms` long at the time `at`, and goes on by itself: up, or down to 0. It is written past Preact, so that a tick costs
 * nothing else and moves nothing. `isOwn`: it counts from what this page did or saw, so no answer has to confirm it.
 */
export function Duration({ ms, at, isCountdown, isLocal }: { ms: number; at: number; isCountdown?: boolean; isLocal?: boolean }) {
  const element = useRef<HTMLSpanElement>(null);
  useLayoutEffect(() => {
    const tick = () => {
      const elapsed = Math.min(performance.now() - at, isLocal ? Infinity : EXTRAPOLATION_MS_MAX);
      const text = formatDuration(isCountdown ? ms - elapsed : ms + elapsed);
      if (element.current && element.current.textContent !== text) element.current.textContent = text;
    };
    tick();
    ticks.add(tick);
    return () => void ticks.delete(tick);
  }, [ms, at, isCountdown]);
  return <span class="span" ref={element} />;
}

/** How old an answer is, once that matters. Its place is kept. */
export function StaleNotice({ at, error }: { at: number; error?: string | undefined }) {
  const [, rerender] = useState(0);
  useLayoutEffect(() => {
    const tick = () => rerender((count) => count + 1);
    ticks.add(tick);
    return () => void ticks.delete(tick);
  }, []);
  const age = performance.now() - at;
  const isStale = at > 0 && (error || age > 2 * EXTRAPOLATION_MS_MAX);
  return <span class="age">{isStale ? `Last updated ${formatDuration(age)} ago${error ? `: ${error}` : ""}` : ""}</span>;
}

/** Stands in place of an answer that has not come. */
export function Placeholder({ error }: { error: string | undefined }) {
  return <p class={error ? "empty" : "empty asking"}>{error ?? "Loading…"}</p>;
}

/** The command that says or does the same, to be copied. */
export function Command({ subcommand, rest = "", isClusterWide }: { subcommand: string; rest?: string; isClusterWide?: boolean }) {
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
  const namespaceFlag = isClusterWide || namespace === "default" ? "" : ` --namespace ${shellQuote(namespace)}`;
  return (
    <p class="command">
      <code ref={code}>{`leasehold ${subcommand}${namespaceFlag}${rest && ` ${rest}`}`}</code>
      <button type="button" onClick={copy}>
        {isCopied ? "Copied" : "Copy"}
      </button>
    </p>
  );
}
