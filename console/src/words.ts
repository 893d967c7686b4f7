// Formatting and escaping of text for display and for shell commands.

import type { Mode, Semaphore } from "./api.js";

/** Matches characters that are invisible, are easily confused, or change the text direction. The CLI escapes the same ones. */
const INVISIBLE = /(?! )[\p{Cc}\p{Cf}\p{Cs}\p{Z}\u0300-\u036f]|^ +| +$/gu;
/** Zero-width joiners and non-joiners, which some scripts and emoji require. */
const JOINERS = /^[\u200c\u200d]$/;

function escapeCodePoints(text: string): string {
  return Array.from(text, (char) => `\\u{${char.codePointAt(0)!.toString(16)}}`).join("");
}

/** Replaces invisible characters with `\u{…}` escapes. */
export function escapeInvisible(text: string): string {
  const mayJoin = /[^\p{ASCII}\p{C}\p{Z}]/u.test(text);
  return text.replace(INVISIBLE, (chars) => (mayJoin && JOINERS.test(chars) ? chars : escapeCodePoints(chars)));
}

const UNITS = [
  [86_400_000, "d"],
  [3_600_000, "h"],
  [60_000, "min"],
  [1_000, "s"],
] as const;

/** Formats milliseconds with at most two units, such as `5 min 12 s`. */
export function formatDuration(length: number): string {
  const ms = Math.max(length, 0);
  const index = UNITS.findIndex(([unit]) => ms >= unit);
  const [unit, name] = UNITS[index] ?? UNITS[3];
  const [next, nextName] = UNITS[index + 1] ?? [Infinity, ""];
  const rest = Math.floor((ms % unit) / next);
  return `${Math.floor(ms / unit)} ${name}${rest ? ` ${rest} ${nextName}` : ""}`;
}

/** Formats a count or a measurement, such as `0.25`, `3.1` or `12,400`. */
export const formatNumber = (value: number) =>
  value.toLocaleString("en", value < 10 ? { maximumSignificantDigits: 2 } : { maximumFractionDigits: 0 });

/** Quotes positional arguments, and prepends `--` if one of them starts with a dash. */
export function shellOperands(...texts: string[]): string {
  return [...(texts.some((text) => text.startsWith("-")) ? ["--"] : []), ...texts.map(shellQuote)].join(" ");
}

/** Quotes a shell argument if necessary. */
export function shellQuote(text: string): string {
  if (/^[\w@%+=:,./-]+$/.test(text)) return text;
  if (escapeInvisible(text) === text) return `'${text.replaceAll("'", `'\\''`)}'`;
  const code = (char: string) => `\\U${char.codePointAt(0)!.toString(16).padStart(8, "0")}`;
  return `$'${Array.from(text, (char) => (/[\w ]/.test(char) ? char : code(char))).join("")}'`;
}

/** Formats a count with its noun, such as `1 lock` or `2 locks`. */
export const pluralize = (count: number, noun: string) => `${count} ${noun}${count === 1 ? "" : "s"}`;

export const capacityOf = ({ limit, excluded }: Semaphore) => limit - excluded.length;

/** Formats a request's permits, such as `2 of 5 permits`. The total is omitted if it is unknown or 0. */
export function formatPermits({ permits = 0, limit }: Mode, semaphore?: Semaphore): string {
  const total = semaphore ? capacityOf(semaphore) : limit;
  return total ? `${permits} of ${pluralize(total, "permit")}` : pluralize(permits, "permit");
}

export const slotsOf = ({ slot, slots }: Mode) => slots ?? (slot === undefined ? [] : [slot]);

/** Formats ascending numbers, with runs of three or more as ranges: `0–3, 6, 7`. */
export function formatRanges(numbers: number[]): string {
  const runs: number[][] = [];
  for (const number of numbers) {
    if (runs.at(-1)?.at(-1) === number - 1) runs.at(-1)!.push(number);
    else runs.push([number]);
  }
  return runs.map((run) => (run.length > 2 ? `${run[0]}–${run.at(-1)}` : run.join(", "))).join(", ");
}

export const formatSlots = (slots: number[]) => `${slots.length === 1 ? "slot" : "slots"} ${formatRanges(slots)}`;

/** Formats a stored limit, such as `limit 4, slot 2 excluded`. */
export function formatStoredLimit({ limit, excluded }: Semaphore): string {
  if (!limit) return "paused";
  return excluded.length ? `limit ${limit}, ${formatSlots(excluded)} excluded` : `limit ${limit}`;
}

/** Formats what is still in use although it is out of service, or returns an empty string. */
export function formatDraining(semaphore: Semaphore): string {
  if (semaphore.draining_slots.length) return `${formatSlots(semaphore.draining_slots)} draining`;
  // A grant of more than 256 permits has no slots.
  const excess = semaphore.used_permits - capacityOf(semaphore);
  return excess > 0 ? `${pluralize(excess, "permit")} draining` : "";
}

/** Labels for the reasons why a grant or a wait ended. */
const END_LABELS: Record<string, string> = {
  released: "released",
  expired: "expired",
  forced: "force-released",
  cancelled: "cancelled",
  lease_closed: "session closed",
  converted: "converted",
};

export const describeEndReason = (reason: string | null | undefined) =>
  reason ? (END_LABELS[reason] ?? escapeInvisible(reason)) : "reason no longer recorded";
