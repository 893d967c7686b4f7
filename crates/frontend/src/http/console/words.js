// @generated from console/src by console/build.js. Do not edit.
const INVISIBLE = /(?! )[\p{Cc}\p{Cf}\p{Cs}\p{Z}\u0300-\u036f]|^ +| +$/gu;
const JOINERS = /^[\u200c\u200d]$/;
function escapeCodePoints(text) {
 return Array.from(text, (char) => `\\u{${char.codePointAt(0).toString(16)}}`).join("");
}
export function escapeInvisible(text) {
 const mayJoin = /[^\p{ASCII}\p{C}\p{Z}]/u.test(text);
 return text.replace(INVISIBLE, (chars) => (mayJoin && JOINERS.test(chars) ? chars : escapeCodePoints(chars)));
}
const UNITS = [
 [86_400_000, "d"],
 [3_600_000, "h"],
 [60_000, "min"],
 [1_000, "s"],
];
export function formatDuration(length) {
 const ms = Math.max(length, 0);
 const index = UNITS.findIndex(([unit]) => ms >= unit);
 const [unit, name] = UNITS[index] ?? UNITS[3];
 const [next, nextName] = UNITS[index + 1] ?? [Infinity, ""];
 const rest = Math.floor((ms % unit) / next);
 return `${Math.floor(ms / unit)} ${name}${rest ? ` ${rest} ${nextName}` : ""}`;
}
export const formatNumber = (value) => value.toLocaleString("en", value < 10 ? { maximumSignificantDigits: 2 } : { maximumFractionDigits: 0 });
export function shellOperands(...texts) {
 return [...(texts.some((text) => text.startsWith("-")) ? ["--"] : []), ...texts.map(shellQuote)].join(" ");
}
export function shellQuote(text) {
 if (/^[\w@%+=:,./-]+$/.test(text))
  return text;
 if (escapeInvisible(text) === text)
  return `'${text.replaceAll("'", `'\\''`)}'`;
 const code = (char) => `\\U${char.codePointAt(0).toString(16).padStart(8, "0")}`;
 return `$'${Array.from(text, (char) => (/[\w ]/.test(char) ? char : code(char))).join("")}'`;
}
export const pluralize = (count, noun) => `${count} ${noun}${count === 1 ? "" : "s"}`;
export const capacityOf = ({ limit, excluded }) => limit - excluded.length;
export function formatPermits({ permits = 0, limit }, semaphore) {
 const total = semaphore ? capacityOf(semaphore) : limit;
 return total ? `${permits} of ${pluralize(total, "permit")}` : pluralize(permits, "permit");
}
export const slotsOf = ({ slot, slots }) => slots ?? (slot === undefined ? [] : [slot]);
export function formatRanges(numbers) {
 const runs = [];
 for (const number of numbers) {
  if (runs.at(-1)?.at(-1) === number - 1)
   runs.at(-1).push(number);
  else
   runs.push([number]);
 }
 return runs.map((run) => (run.length > 2 ? `${run[0]}–${run.at(-1)}` : run.join(", "))).join(", ");
}
export const formatSlots = (slots) => `${slots.length === 1 ? "slot" : "slots"} ${formatRanges(slots)}`;
export function formatStoredLimit({ limit, excluded }) {
 if (!limit)
  return "paused";
 return excluded.length ? `limit ${limit}, ${formatSlots(excluded)} excluded` : `limit ${limit}`;
}
export function formatDraining(semaphore) {
 if (semaphore.draining_slots.length)
  return `${formatSlots(semaphore.draining_slots)} draining`;
 const excess = semaphore.used_permits - capacityOf(semaphore);
 return excess > 0 ? `${pluralize(excess, "permit")} draining` : "";
}
const END_LABELS = {
 released: "released",
 expired: "expired",
 forced: "force-released",
 cancelled: "cancelled",
 lease_closed: "session closed",
 converted: "converted",
};
export const describeEndReason = (reason) => reason ? (END_LABELS[reason] ?? escapeInvisible(reason)) : "reason no longer recorded";
