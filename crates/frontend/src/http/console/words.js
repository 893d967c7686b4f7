const HIDDEN = /(?! )[\p{Cc}\p{Cf}\p{Cs}\p{Z}\u0300-\u036f]|^ +| +$/gu;
const JOINERS = /^[\u200c\u200d]$/;
function escaped(text) {
 return Array.from(text, (letter) => `\\u{${letter.codePointAt(0).toString(16)}}`).join("");
}
export function plain(text) {
 const mayJoin = /[^\p{ASCII}\p{C}\p{Z}]/u.test(text);
 return text.replace(HIDDEN, (letters) => (mayJoin && JOINERS.test(letters) ? letters : escaped(letters)));
}
const UNITS = [
 [86_400_000, "d"],
 [3_600_000, "h"],
 [60_000, "min"],
 [1_000, "s"],
];
export function span(length) {
 const ms = Math.max(length, 0);
 const at = UNITS.findIndex(([unit]) => ms >= unit);
 const [unit, name] = UNITS[at] ?? UNITS[3];
 const [next, nextName] = UNITS[at + 1] ?? [Infinity, ""];
 const rest = Math.floor((ms % unit) / next);
 return `${Math.floor(ms / unit)} ${name}${rest ? ` ${rest} ${nextName}` : ""}`;
}
export function operands(...texts) {
 return [...(texts.some((text) => text.startsWith("-")) ? ["--"] : []), ...texts.map(quoted)].join(" ");
}
export function quoted(text) {
 if (/^[\w@%+=:,./-]+$/.test(text))
  return text;
 if (plain(text) === text)
  return `'${text.replaceAll("'", `'\\''`)}'`;
 const code = (letter) => `\\U${letter.codePointAt(0).toString(16).padStart(8, "0")}`;
 return `$'${Array.from(text, (letter) => (/[\w ]/.test(letter) ? letter : code(letter))).join("")}'`;
}
export const counted = (count, noun) => `${count} ${noun}${count === 1 ? "" : "s"}`;
const ENDS = {
 released: "released",
 expired: "expired",
 forced: "force-released",
 cancelled: "cancelled",
 lease_closed: "session closed",
 converted: "converted",
};
export const ending = (reason) => (reason ? (ENDS[reason] ?? plain(reason)) : "reason no longer recorded");
