package leasehold.client.internal.selection;

/** The property of a request on which the verdict for its response depends. */
public enum RequestKind {
    /** A read, or an acquire that is not queued yet. */
    NEW,
    /** A queued acquire, or a release. */
    ONGOING,
    RENEWAL
}
