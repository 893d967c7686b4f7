package leasehold.client;

/**
 * Thrown when no node responds, or no node can grant locks. The caller holds no lock: a grant whose response was lost
 * is released or expires.
 */
public final class ClusterUnavailableException extends LeaseholdException {
    private static final long serialVersionUID = 1;

    ClusterUnavailableException(String message) {
        super(message);
    }
}
