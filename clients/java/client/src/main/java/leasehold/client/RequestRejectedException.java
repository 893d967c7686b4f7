package leasehold.client;

/**
 * Thrown when the cluster rejects a request and a retry would not help, for example because of an invalid name or a
 * missing access token.
 */
public final class RequestRejectedException extends LeaseholdException {
    private static final long serialVersionUID = 1;

    private final String reason;

    RequestRejectedException(String message, String reason) {
        super(message);
        this.reason = reason;
    }

    /**
     * Returns the machine-readable reason, such as {@code TOKEN_NEEDED}, or {@code WAIT_CANCELLED} if someone has
     * removed the request from the queue. See docs/reference/errors.md for the full list.
     */
    public String reason() {
        return reason;
    }
}
