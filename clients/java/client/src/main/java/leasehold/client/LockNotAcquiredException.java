package leasehold.client;

/** Thrown when a lock is unavailable and the request cannot wait for it any longer. */
public final class LockNotAcquiredException extends LeaseholdException {
    private static final long serialVersionUID = 1;

    private final Refusal refusal;

    LockNotAcquiredException(Refusal refusal) {
        super(refusal.toString());
        this.refusal = refusal;
    }

    /** Returns the lock's holders and number of waiters. */
    public Refusal refusal() {
        return refusal;
    }
}
