package leasehold.client.internal.hold;

/** The exit statuses that a release reports, for the lock's history. */
final class ExitStatus {
    /** The field of a release request. */
    static final String FIELD = "exit_status";

    /** The release has no status, because the outcome of the work is unknown. */
    static final int NONE = -1;

    static final int SUCCESS = 0;
    static final int FAILED = 1;
    /** The exit code of {@code leasehold lock} after a loss. */
    static final int LOST = 76;

    private ExitStatus() {}
}
