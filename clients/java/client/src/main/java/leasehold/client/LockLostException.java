package leasehold.client;

/** Thrown when a lock is no longer held. Another client may have acquired it. */
public final class LockLostException extends LeaseholdException {
    private static final long serialVersionUID = 1;

    private final Loss loss;

    LockLostException(Loss loss) {
        super(loss.toString());
        this.loss = loss;
    }

    /** Returns the details of the loss. */
    public Loss loss() {
        return loss;
    }
}
