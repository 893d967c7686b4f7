// Words for people and shells, made from what others have written.

/** Characters that nobody sees, that look like others, or that turn what stands beside them. As in `leasehold`'s own output. */
const HIDDEN = /(?! )[\p{Cc}\p{Cf}\p{Cs}\p{Z}\u0300-\u036f]|^ +| +$/gu;
/** Some scripts and pictures need these between their letters. */
const JOINERS = /^[\u200c\u200d]$/;

function escaped(text: string): string {
  return Array.from(text, (letter) => `\\u{${letter.codePointAt(0)!.toString(16)}}`).join("");
}

/** A text without anything that could hide. */
export function plain(text: string): string {
  const mayJoin = /[^\p{ASCII}\p{C}\p{Z}]/u.test(text);
  return text.replace(HIDDEN, (letters) => (mayJoin && JOINERS.test(letters) ? letters : escaped(letters)));
}

const UNITS = [
  [86_400_000, "d"],
  [3_600_000, "h"],
  [60_000, "min"],
  [1_000, "s"],
] as const;

/** `5 min 12 s`. */
export function span(length: number): string {
  const ms = Math.max(length, 0);
  const at = UNITS.findIndex(([unit]) => ms >= unit);
  const [unit, name] = UNITS[at] ?? UNITS[3];
  const [next, nextName] = UNITS[at + 1] ?? [Infinity, ""];
  const rest = Math.floor((ms % unit) / next);
  return `${Math.floor(ms / unit)} ${name}${rest ? ` ${rest} ${nextName}` : ""}`;
}

/** Arguments that are no options, whatever they begin with. */
export function operands(...texts: string[]): string {
  return [...(texts.some((text) => text.startsWith("-")) ? ["--"] : []), ...texts.map(quoted)].join(" ");
}

/** An argument as a shell takes it. */
export function quoted(text: string): string {
  if (/^[\w@%+=:,./-]+$/.test(text)) return text;
  if (plain(text) === text) return `'${text.replaceAll("'", `'\\''`)}'`;
  const code = (letter: string) => `\\U${letter.codePointAt(0)!.toString(16).padStart(8, "0")}`;
  return `$'${Array.from(text, (letter) => (/[\w ]/.test(letter) ? letter : code(letter))).join("")}'`;
}

/** `1 lock`, `2 locks`. */
export const counted = (count: number, noun: string) => `${count} ${noun}${count === 1 ? "" : "s"}`;

/** How a lock or a wait ended. */
const ENDS: Record<string, string> = {
  released: "released",
  expired: "expired",
  forced: "force-released",
  cancelled: "cancelled",
  lease_closed: "session closed",
  converted: "converted",
};

export const ending = (reason: string | null | undefined) => (reason ? (ENDS[reason] ?? plain(reason)) : "reason no longer recorded");
