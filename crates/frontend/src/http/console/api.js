import { Cell } from "./cell.js";
export class Refusal extends Error {
 status;
 reason;
 constructor(status, reason, message) {
  super(message);
  this.status = status;
  this.reason = reason;
 }
}
export class Credential extends Cell {
 key;
 constructor(key) {
  super(sessionStorage.getItem(key) ?? "");
  this.key = key;
 }
 keep(text) {
  sessionStorage.setItem(this.key, text);
  this.value = text;
 }
}
export const reader = new Credential("leasehold.read");
export const admin = new Credential("leasehold.admin");
export const locked = new Cell("");
const ANSWER_MS = 15_000;
export async function send(path, body, credential, signal) {
 const headers = { "content-type": "application/json" };
 const bytes = String.fromCharCode(...new TextEncoder().encode(credential));
 if (bytes)
  headers["authorization"] = `Bearer ${bytes}`;
 const answer = await fetch(`v1/${path}`, { method: "POST", headers, body: JSON.stringify(body), signal: signal ?? null });
 if (answer.ok)
  return answer;
 const text = await answer.text();
 let said = { reason: "", message: text.trim() || `the node returned HTTP status ${answer.status}` };
 try {
  said = { ...said, ...JSON.parse(text) };
 }
 catch {
 }
 throw new Refusal(answer.status, said.reason, said.message);
}
export async function call(path, body, credential = reader.value, signal) {
 const late = new AbortController();
 const timer = setTimeout(() => late.abort(new Error("request timed out")), ANSWER_MS);
 const end = () => late.abort();
 signal?.addEventListener("abort", end);
 try {
  return await (await send(path, body, credential, late.signal)).json();
 }
 finally {
  clearTimeout(timer);
  signal?.removeEventListener("abort", end);
 }
}
