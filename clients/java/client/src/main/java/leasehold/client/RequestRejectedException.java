package leasehold.client;

/** The cluster rejects the request, and would reject it again: for example an invalid name, or a missing access token. */
public final class RequestRejectedException extends LeaseholdException {
    private static final long serialVersionUID = 1;

    private final String reason;

    RequestRejectedException(String message, String reason) {
        super(message);
        this.reason = reason;
    }

    /** Returns the reason for programs, such as {@code TOKEN_NEEDED} or {@code LIMIT_REACHED}. docs/reference/errors.md lists them. */
    public String reason() {
        return reason;
    }
}
