export type { Lock, LockClient, Locker, ReadOptions, Watch } from "./api.js";
export { ClusterError, DeadlockError, LockLostError } from "./common/errors.js";
export type { Grant, LossReason, Mode } from "./common/grant.js";
export type { Holder, LockChange, LockEvent, LockInfo, Reservation } from "./lock-info.js";
export type { LockMode, LockOptions, WaitingOptions, Wanted } from "./lock-options.js";
export type { LockOutcome, LockReport } from "./lock-report.js";
export { Locks, locks } from "./locks.js";
export type { LocksOptions } from "./settings.js";
export { FakeLocks } from "./testing/fake-locks.js";
