package leasehold.client;

/** The base class for failures to acquire or keep a lock. */
public class LeaseholdException extends RuntimeException {
    private static final long serialVersionUID = 1;

    LeaseholdException(String message) {
        super(message);
    }
}
