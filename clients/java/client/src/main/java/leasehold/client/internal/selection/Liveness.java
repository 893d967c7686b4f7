package leasehold.client.internal.selection;

import leasehold.client.internal.common.Clock;

/** Detects a connection that has gone silent, independently of any TTL. */
public final class Liveness {
    public enum Action {
        NONE,
        PING,
        DEAD
    }

    /** The shortest time to a response. */
    private long roundTrip;

    private long dueAt = Clock.NEVER;
    private boolean isPinged;
    private int waitsSincePing;

    public Liveness(long handshakeTime) {
        roundTrip = handshakeTime;
    }

    /** Returns when {@link #check} must be called next, or {@link Clock#NEVER} while the connection is idle. */
    public long dueAt() {
        return dueAt;
    }

    /** Starts the checks. Returns false if they are already running. */
    public boolean onBusy(long now) {
        boolean wasIdle = dueAt == Clock.NEVER;
        if (wasIdle) {
            restartSilence(now);
        }
        return wasIdle;
    }

    /** Records any message. {@code responseTime} is {@link Clock#NEVER} if it contains no response. */
    public void onMessage(long now, long responseTime) {
        roundTrip = Math.min(roundTrip, responseTime);
        if (dueAt != Clock.NEVER) {
            restartSilence(now);
        }
    }

    /** Each wait is measured from the previous check, so a paused client has time to read its messages. */
    public Action check(long now, boolean isBusy) {
        if (!isBusy) {
            dueAt = Clock.NEVER;
        }
        if (now < dueAt) {
            return Action.NONE;
        }
        long wait = Constants.PING_WAIT + Constants.PING_WAIT_ROUND_TRIPS * roundTrip;
        boolean wasPaused = now - dueAt > wait;
        dueAt = now + wait;
        if (!isPinged) {
            isPinged = true;
            waitsSincePing = 0;
            return Action.PING;
        }
        if (wasPaused || ++waitsSincePing < Constants.PING_WAITS) {
            return Action.NONE;
        }
        dueAt = Clock.NEVER;
        return Action.DEAD;
    }

    private void restartSilence(long now) {
        dueAt = now + Constants.SILENCE;
        isPinged = false;
    }
}
