export { ClusterError, DeadlockError, LockLostError } from "./errors.js";
export type { Lock } from "./lock.js";
export type { LockMode, LockOptions, WaitingOptions, Wanted } from "./lock-options.js";
export { Locks, locks } from "./locks.js";
export type { Grant, LossReason, Mode } from "./reply.js";
export type { LocksOptions } from "./settings.js";
