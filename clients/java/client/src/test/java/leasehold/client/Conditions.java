package leasehold.client;

import java.time.Duration;
import java.util.function.BooleanSupplier;
import java.util.function.Supplier;

/** Helpers for the tests of all modules. */
public final class Conditions {
    private Conditions() {}

    /** Polls until the condition is true. The test's timeout interrupts it. */
    public static void waitUntil(BooleanSupplier condition) throws InterruptedException {
        while (!condition.getAsBoolean()) {
            Thread.sleep(5);
        }
    }

    /** Waits until the holder has kept the lock for longer than its TTL from now, which takes renewals. */
    public static void awaitRenewals(Locks locks, String name, Duration ttl) throws InterruptedException {
        Supplier<LockHolder> holder = () -> locks.leader(name).orElseThrow(() -> new AssertionError(name + " is free"));
        var expiry = holder.get().heldFor().plus(ttl);
        waitUntil(() -> holder.get().heldFor().compareTo(expiry) > 0);
    }

    /** Returns the fencing token of the exclusive holder, or 0 if there is none. */
    public static long holderToken(Locks locks, String name) {
        return locks.leader(name).map(LockHolder::token).orElse(0L);
    }
}
