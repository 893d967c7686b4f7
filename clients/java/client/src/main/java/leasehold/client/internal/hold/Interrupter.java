package leasehold.client.internal.hold;

/** Interrupts a thread when its lock is lost, but never after the lock has been closed. */
public final class Interrupter {
    private Thread thread;
    private boolean isTriggered;
    private boolean isSent;

    public synchronized void arm(Thread target) {
        thread = target;
        if (isTriggered) {
            trigger();
        }
    }

    synchronized boolean isArmed() {
        return thread != null;
    }

    public synchronized boolean isArmedForCurrentThread() {
        return thread == Thread.currentThread();
    }

    synchronized void trigger() {
        isTriggered = true;
        if (thread != null && !isSent) {
            isSent = true;
            thread.interrupt();
        }
    }

    /**
     * Prevents future interrupts. When called on the target thread, also clears an interrupt that this object sent, so
     * that it does not leak into unrelated work.
     */
    public synchronized void disarm() {
        if (isSent && isArmedForCurrentThread()) {
            Thread.interrupted();
        }
        thread = null;
    }
}
