package leasehold.client;

/** Interrupts a thread when a lock is lost, and never after the lock was closed. */
final class Interrupter {
    private Thread thread;
    private boolean isTriggered;
    private boolean isSent;

    synchronized void arm(Thread target) {
        thread = target;
        if (isTriggered) {
            trigger();
        }
    }

    synchronized boolean isArmed() {
        return thread != null;
    }

    synchronized void trigger() {
        isTriggered = true;
        if (thread != null && !isSent) {
            isSent = true;
            thread.interrupt();
        }
    }

    /** What the thread does next has nothing to do with the lock, so it does not inherit the interrupt. */
    synchronized void disarm() {
        if (isSent && thread == Thread.currentThread()) {
            Thread.interrupted();
        }
        thread = null;
    }
}
