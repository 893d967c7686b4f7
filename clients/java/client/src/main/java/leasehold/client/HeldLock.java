package leasehold.client;

import java.time.Duration;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.Consumer;

/**
 * A lock that is held, or several that were acquired together. It is renewed in the background until it is closed or lost.
 *
 * <p>It belongs to this object and not to a thread: any thread can use and close it.
 */
public final class HeldLock implements AutoCloseable {
    private static final System.Logger LOGGER = System.getLogger("leasehold.client");

    private final Engine engine;
    private final HoldDriver driver;
    private final Map<String, Long> tokens = new LinkedHashMap<>();
    private final AtomicBoolean isClosed = new AtomicBoolean();
    /** Whether the loss was thrown. */
    private volatile boolean isLossReported;

    HeldLock(Engine engine, HoldDriver driver) {
        this.engine = engine;
        this.driver = driver;
        var granted = driver.status().tokens();
        for (int i = 0; i < granted.size(); i++) {
            tokens.put(driver.names().get(i), Outcomes.parseToken(granted.get(i)));
        }
    }

    /**
     * Returns the fencing token: a number that grows with each holder of the lock. A program cannot notice its own pause. So
     * send the token with each write, and let the storage reject a token that is lower than the greatest it has seen.
     */
    public long token() {
        return tokens.values().iterator().next();
    }

    /** Returns the fencing tokens by the names of the locks. */
    public Map<String, Long> tokens() {
        return Collections.unmodifiableMap(tokens);
    }

    /** Returns whether the lock is held at this moment. It reads the clock and not the network, so call it as often as you like. */
    public boolean isHeld() {
        return driver.isHeld();
    }

    /** Throws a {@link LockLostException} unless the lock is held at this moment. Call it before each write. */
    public void check() {
        if (!driver.isHeld()) {
            throw lossException();
        }
    }

    /** Returns for how long the lock is still held if it cannot be renewed any more. */
    public Duration remaining() {
        return Duration.ofNanos(driver.remaining());
    }

    /**
     * Returns a future that completes when the lock is lost. It never completes if the lock is closed before. Actions on it run
     * in a thread of the client, and may block.
     */
    public CompletableFuture<Loss> loss() {
        return driver.loss().thenApplyAsync(loss -> loss, engine.callbacks);
    }

    /** Calls this when the lock is lost, in a thread of the client. */
    public HeldLock onLoss(Consumer<Loss> action) {
        loss().thenAccept(action).exceptionally(error -> {
            LOGGER.log(System.Logger.Level.ERROR, "the callback for a lost lock threw an exception", error);
            return null;
        });
        return this;
    }

    /**
     * Interrupts the calling thread when the lock is lost, but not after the lock was closed. So whatever it waits for ends with
     * an {@link InterruptedException}.
     */
    public HeldLock interruptOnLoss() {
        driver.interrupter().arm(Thread.currentThread());
        return this;
    }

    /**
     * Releases the lock.
     *
     * <p>Waits for the answer of a node, but not for long, and then repeats the release in the background.
     *
     * @throws LockLostException if the lock had been lost before, unless {@link #check} has thrown that already
     */
    @Override
    public void close() {
        close(Duration.ZERO);
    }

    /**
     * Releases the lock without waiting for a response, and without reporting a loss. A later {@link #close} does nothing.
     *
     * <p>This client's next request for any of these locks is sent after the release. {@link Locks#close} and the shutdown of the
     * JVM wait up to 3 s for pending releases.
     */
    public void releaseInBackground() {
        if (isClosed.compareAndSet(false, true)) {
            driver.interrupter().disarm();
            driver.releaseInBackground();
        }
    }

    /**
     * Ends the use of the lock, but lets nobody acquire it for this time, a day at most, even if this program ends.
     *
     * @throws LockLostException if the lock had been lost before, unless {@link #check} has thrown that already
     */
    public void closeAfter(Duration delay) {
        close(delay);
    }

    /** Releases the lock after the work under it has failed. If it was lost, that is what matters. */
    void closeAfterFailure(Throwable error) {
        if (error instanceof LockLostException || error instanceof Error) {
            isLossReported = true;
        }
        try {
            close();
        } catch (LockLostException lost) {
            lost.initCause(error);
            throw lost;
        }
    }

    private void close(Duration delay) {
        if (!isClosed.compareAndSet(false, true)) {
            return;
        }
        driver.interrupter().disarm();
        driver.release(Math.min(Clock.clampedNanos(delay), Settings.TTL_MAX.toNanos()));
        if (driver.status().state() != Hold.State.LOST) {
            driver.awaitFinished(Engine.RELEASE_TIMEOUT);
        }
        if (driver.status().state() == Hold.State.LOST && !isLossReported) {
            throw lossException();
        }
    }

    private LockLostException lossException() {
        isLossReported = true;
        return new LockLostException(Outcomes.toLoss(driver.names(), driver.status()));
    }

    /** Returns the names of the locks, for messages. */
    @Override
    public String toString() {
        return String.join(", ", driver.names());
    }
}
