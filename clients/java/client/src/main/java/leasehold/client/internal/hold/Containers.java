package leasehold.client.internal.hold;

import static java.util.concurrent.TimeUnit.SECONDS;

import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.BooleanSupplier;
import java.util.function.Function;
import java.util.function.Predicate;
import leasehold.client.internal.hold.Container.Phase;

/**
 * The containers whose shutdown can interrupt the work under a client's locks. Only the integration modules add any,
 * which is no public API.
 *
 * <p>An {@link InterruptedException} clears the thread's flag, and a try-with-resources statement does not pass it on.
 * Only the phase of a container's shutdown then shows that a block may have left a job running on another thread.
 */
public final class Containers {
    /** Applies to each client that has no container of its own, because any of these may be running its work. */
    public static final Containers ALL = new Containers();

    /** How long an exit waits for a container to begin closing. Nothing closes one that has no shutdown hook. */
    private static final long CLOSE_DELAY_MAX = SECONDS.toNanos(3);

    /** Numbers the interrupt phases of all containers, from 1. */
    private static final AtomicLong INTERRUPT_PHASES = new AtomicLong();
    /** A mark that precedes every interrupt phase. */
    private static final long EARLIEST_MARK = 0;

    private static volatile Function<AutoCloseable, Containers> lookup;

    private final Map<Object, Container> members = new ConcurrentHashMap<>();
    /** The number of the latest interrupt phase of a member, or 0. */
    private final AtomicLong lastInterruptPhase = new AtomicLong();

    private volatile boolean hasHadMembers;

    Containers() {}

    /** {@code Locks} calls this when it is initialized, and thus before any client exists. */
    public static void setLookup(Function<AutoCloseable, Containers> clientLookup) {
        lookup = clientLookup;
    }

    /** Returns the client's own containers. */
    public static Containers of(AutoCloseable client) {
        return lookup.apply(client);
    }

    /** Returns the member for a key, and adds it if necessary. {@code isActive} is true until it has fully closed. */
    public Container add(Object key, BooleanSupplier isActive) {
        members.values().removeIf(member -> member.phase() == Phase.CLOSED);
        hasHadMembers = true;
        return members.computeIfAbsent(key, _ -> new Container(this, isActive));
    }

    void recordInterruptPhase() {
        lastInterruptPhase.accumulateAndGet(INTERRUPT_PHASES.incrementAndGet(), Math::max);
    }

    /**
     * Returns the start of a hold, for {@link #mayHaveInterruptedSince}. The count is read before the phases, and
     * written after them, so one of the two shows an interrupt phase that begins concurrently.
     */
    long mark() {
        long count = INTERRUPT_PHASES.get();
        return count > 0 && applicable().anyIs(Phase.INTERRUPTING) ? EARLIEST_MARK : count;
    }

    /** Returns whether a container has been in its interrupt phase at any time since the {@link #mark}. */
    boolean mayHaveInterruptedSince(long mark) {
        return applicable().lastInterruptPhase.get() > mark;
    }

    boolean isAnyWaiting() {
        return applicable().anyIs(Phase.WAITING);
    }

    /**
     * Blocks the client's shutdown hook until the containers have closed. The JVM runs all hooks at once, and the tasks
     * that a container lets finish need their locks undisturbed, and may acquire more.
     */
    void awaitClosedAtExit() throws InterruptedException {
        long deadline = System.nanoTime() + CLOSE_DELAY_MAX;
        while (true) {
            if (anyOwnOrOther(Container::isClosingAtExit)) {
                deadline = System.nanoTime() + CLOSE_DELAY_MAX; // One hook may close several, one after the other.
            } else if (System.nanoTime() - deadline >= 0 || !anyOwnOrOther(member -> member.phase() != Phase.CLOSED)) {
                return;
            }
            Thread.sleep(GracefulShutdown.POLL_INTERVAL_MS);
        }
    }

    private Containers applicable() {
        return hasHadMembers ? this : ALL;
    }

    private boolean anyIs(Phase phase) {
        return anyMatch(member -> member.phase() == phase);
    }

    private boolean anyOwnOrOther(Predicate<Container> predicate) {
        return anyMatch(predicate) || ALL.anyMatch(predicate);
    }

    private boolean anyMatch(Predicate<Container> predicate) {
        return members.values().stream().anyMatch(predicate);
    }
}
