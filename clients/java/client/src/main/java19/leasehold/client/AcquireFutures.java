package leasehold.client;

/** Creates an {@link AcquireFuture} whose {@code state()} counts as a read. Java 17 lacks that method's return type. */
final class AcquireFutures {
    private AcquireFutures() {}

    static AcquireFuture create() {
        return new AcquireFuture() {
            @Override
            public State state() {
                deliver();
                return super.state();
            }
        };
    }
}
