package leasehold.client;

/** Creates an {@link AcquireFuture}. On Java 19 and later, the class in {@code src/main/java19} replaces this one. */
final class AcquireFutures {
    private AcquireFutures() {}

    static AcquireFuture create() {
        return new AcquireFuture();
    }
}
