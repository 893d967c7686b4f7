package leasehold.client;

/** How a lock is held. Later versions may add values. */
public enum LockMode {
    EXCLUSIVE,
    SHARED,
    /** Permits of a semaphore. */
    PERMITS,
    /** The node reported no mode, or one that is newer than this client. */
    UNKNOWN
}
