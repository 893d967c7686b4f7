export type { Lock, LockClient, Locker, ReadOptions, Watch } from "./api.js";
export { ClusterError, DeadlockError, LockLostError } from "./errors.js";
export { FakeLocks } from "./fake/fake-locks.js";
export type { Holder, LockChange, LockEvent, LockInfo, Reservation } from "./lock-info.js";
export type { LockMode, LockOptions, WaitingOptions, Wanted } from "./lock-options.js";
export type { LockOutcome, LockReport } from "./lock-report.js";
export { Locks, locks } from "./locks.js";
export type { Grant, LossReason, Mode } from "./reply.js";
export type { LocksOptions } from "./settings.js";
