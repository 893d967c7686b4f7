// Components for untrusted text, live durations and copyable commands.

import { useLayoutEffect, useRef, useState } from "./hooks.js";
import { h } from "./preact.js";
import { route } from "./route.js";
import { escapeInvisible, shellQuote, formatDuration } from "./words.js";

/** Renders untrusted text. It cannot inject markup or change the direction of the surrounding text. */
export function Text({ of: text }: { of: string }) {
  const shown = escapeInvisible(text);
  return (
    <bdi dir="auto" title={shown}>
      {shown}
    </bdi>
  );
}

/** A list of labels and untrusted values. Labels without a value are omitted. */
export function Details({ of: details }: { of: Record<string, string | false | null | undefined> }) {
  return (
    <dl>
      {Object.entries(details).map(
        ([name, text]) =>
          text && [
            <dt>{name}</dt>,
            <dd>
              <Text of={text} />
            </dd>,
          ],
      )}
    </dl>
  );
}

const tickListeners = new Set<() => void>();
setInterval(() => document.hidden || tickListeners.forEach((tick) => tick()), 1_000);

/** Maximum time for which a duration keeps counting without a new response, because the state may have changed since. */
const EXTRAPOLATION_MS_MAX = 10_000;

/**
 * A live duration that was `ms` at time `at`, and counts up or, with `isCountdown`, down to 0. Ticks write directly to the DOM to avoid a
 * re-render.
 */
export function Duration({ ms, at, isCountdown }: { ms: number; at: number; isCountdown?: boolean }) {
  const element = useRef<HTMLSpanElement>(null);
  useLayoutEffect(() => {
    const tick = () => {
      const elapsed = Math.min(performance.now() - at, EXTRAPOLATION_MS_MAX);
      const text = formatDuration(isCountdown ? ms - elapsed : ms + elapsed);
      if (element.current && element.current.textContent !== text) element.current.textContent = text;
    };
    tick();
    tickListeners.add(tick);
    return () => void tickListeners.delete(tick);
  }, [ms, at, isCountdown]);
  return <span class="span" ref={element} />;
}

/** Shows the age of the data if it is stale or the last request failed. The element is always rendered, to keep the layout stable. */
export function StaleNotice({ fetchedAt, error }: { fetchedAt: number; error?: string | undefined }) {
  const [, rerender] = useState(0);
  useLayoutEffect(() => {
    const tick = () => rerender((count) => count + 1);
    tickListeners.add(tick);
    return () => void tickListeners.delete(tick);
  }, []);
  const age = performance.now() - fetchedAt;
  const isStale = fetchedAt > 0 && (error || age > 2 * EXTRAPOLATION_MS_MAX);
  return <span class="age">{isStale ? `Last updated ${formatDuration(age)} ago${error ? `: ${error}` : ""}` : ""}</span>;
}

/** Shows a loading message or an error until the first response arrives. */
export function Placeholder({ error }: { error: string | undefined }) {
  return <p class={error ? "empty" : "empty asking"}>{error ?? "Loading…"}</p>;
}

/** Shows the equivalent CLI command with a copy button. */
export function Command({ subcommand, rest = "", isClusterWide }: { subcommand: string; rest?: string; isClusterWide?: boolean }) {
  const code = useRef<HTMLElement>(null);
  const [isCopied, setCopied] = useState(false);
  const namespace = route.use().namespace;
  const copy = async () => {
    getSelection()?.selectAllChildren(code.current!);
    // The Clipboard API requires a secure context, so fall back to copying the selection.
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
