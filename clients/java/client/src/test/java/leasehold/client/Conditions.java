package leasehold.client;

import java.util.function.BooleanSupplier;

/** Helpers for the tests of all modules. */
public final class Conditions {
    private Conditions() {}

    /** Polls until the condition is true. The test's timeout interrupts it. */
    public static void waitUntil(BooleanSupplier condition) throws InterruptedException {
        while (!condition.getAsBoolean()) {
            Thread.sleep(5);
        }
    }

    /** Returns the fencing token of the exclusive holder, or 0 if there is none. */
    public static long holderToken(Locks locks, String name) {
        return locks.leader(name).map(LockHolder::token).orElse(0L);
    }
}
