package leasehold.client;

/** No node answers, or none can grant locks. The caller holds nothing; a grant whose response was lost is released or expires. */
public final class ClusterUnavailableException extends LeaseholdException {
    private static final long serialVersionUID = 1;

    ClusterUnavailableException(String message) {
        super(message);
    }
}
