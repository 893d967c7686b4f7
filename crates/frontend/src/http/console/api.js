// @generated from console/src by console/build.js. Do not edit.
import { Store } from "./cell.js";
export class ApiError extends Error {
 status;
 reason;
 constructor(status, reason, message) {
  super(message);
  this.status = status;
  this.reason = reason;
 }
}
export class Credential extends Store {
 key;
 constructor(key) {
  super(sessionStorage.getItem(key) ?? "");
  this.key = key;
 }
 save(text) {
  sessionStorage.setItem(this.key, text);
  this.value = text;
 }
}
export const readCredential = new Credential("leasehold.read");
export const signInReason = new Store("");
export const isOriginRejected = new Store(false);
const CREDENTIAL_MESSAGES = new Map([
 ["TOKEN_NEEDED", "Ask an operator for an access token. Operators create one with “leasehold access grant”."],
 ["TOKEN_UNKNOWN", "The token or password is unknown or was revoked."],
]);
const REQUEST_TIMEOUT_MS = 15_000;
export async function send(path, body, credential, signal) {
 const headers = { "content-type": "application/json" };
 const bytes = String.fromCharCode(...new TextEncoder().encode(credential));
 if (bytes)
  headers["authorization"] = `Bearer ${bytes}`;
 const response = await fetch(`v1/${path}`, { method: "POST", headers, body: JSON.stringify(body), signal: signal ?? null });
 if (response.ok) {
  if (isOriginRejected.value)
   isOriginRejected.value = false;
  return response;
 }
 const text = await response.text();
 let error = { reason: "", message: text.trim() || `the node returned HTTP status ${response.status}` };
 try {
  error = { ...error, ...JSON.parse(text) };
 }
 catch {
 }
 if (error.reason === "FOREIGN_PAGE")
  isOriginRejected.value = true;
 throw new ApiError(response.status, error.reason, CREDENTIAL_MESSAGES.get(error.reason) ?? error.message);
}
export async function call(path, body, credential = readCredential.value, signal, timeoutMs = REQUEST_TIMEOUT_MS) {
 const controller = new AbortController();
 const timer = setTimeout(() => controller.abort(new Error("request timed out")), timeoutMs);
 const abort = () => controller.abort();
 signal?.addEventListener("abort", abort);
 try {
  return await (await send(path, body, credential, controller.signal)).json();
 }
 finally {
  clearTimeout(timer);
  signal?.removeEventListener("abort", abort);
 }
}
