// Words for people and shells, made from what others have written.

/** Characters that nobody sees, that look like others, or that turn what stands beside them. As in `leasehold`'s own output. */
const INVISIBLE = /(?! )[\p{Cc}\p{Cf}\p{Cs}\p{Z}\u0300-\u036f]|^ +| +$/gu;
/** Some scripts and pictures need these between their letters. */
const JOINERS = /^[\u200c\u200d]$/;

function escapeCodePoints(text: string): string {
  return Array.from(text, (char) => `\\u{${char.codePointAt(0)!.toString(16)}}`).join("");
}

/** A text without anything that could hide. */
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

/** `5 min 12 s`. */
export function formatDuration(length: number): string {
  const ms = Math.max(length, 0);
  const index = UNITS.findIndex(([unit]) => ms >= unit);
  const [unit, name] = UNITS[index] ?? UNITS[3];
  const [next, nextName] = UNITS[index + 1] ?? [Infinity, ""];
  const rest = Math.floor((ms % unit) / next);
  return `${Math.floor(ms / unit)} ${name}${rest ? ` ${rest} ${nextName}` : ""}`;
}

/** Arguments that are no options, whatever they begin with. */
export function shellOperands(...texts: string[]): string {
  return [...(texts.some((text) => text.startsWith("-")) ? ["--"] : []), ...texts.map(shellQuote)].join(" ");
}

/** An argument as a shell takes it. */
export function shellQuote(text: string): string {
  if (/^[\w@%+=:,./-]+$/.test(text)) return text;
  if (escapeInvisible(text) === text) return `'${text.replaceAll("'", `'\\''`)}'`;
  const code = (char: string) => `\\U${char.codePointAt(0)!.toString(16).padStart(8, "0")}`;
  return `$'${Array.from(text, (char) => (/[\w ]/.test(char) ? char : code(char))).join("")}'`;
}

/** `1 lock`, `2 locks`. */
export const pluralize = (count: number, noun: string) => `${count} ${noun}${count === 1 ? "" : "s"}`;

/** How a lock or a wait ended. */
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
