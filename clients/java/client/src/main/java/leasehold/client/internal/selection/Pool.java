package leasehold.client.internal.selection;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import leasehold.client.internal.common.Clock;

/**
 * Orders the addresses of a cluster. Holds, reads and watches all use the first one. Events for an address that is not
 * in the pool are ignored.
 */
public final class Pool<A> {
    private static final class Health {
        private long succeededAt = -Clock.NEVER;
        private long failedAt = -Clock.NEVER;
        private long reconnectedAt = -Clock.NEVER;
        private long notBefore;
    }

    private final List<A> order = new ArrayList<>();
    private final Map<A, Health> healthByAddress = new HashMap<>();
    /** Whether the first address last reported that it is the leader. */
    private boolean isOnLeader;

    private long nextSearchAt;
    private long searchBackoff;

    public A current() {
        return order.get(0);
    }

    /** Returns the earliest time for a new acquire or a read at the current address. */
    public long notBefore() {
        return healthByAddress.get(current()).notBefore;
    }

    public int size() {
        return order.size();
    }

    /** Returns a copy of the addresses, in order of preference. */
    public List<A> addresses() {
        return List.copyOf(order);
    }

    /** Puts the added addresses in the place of the first removed one, or at the end. */
    public void replace(List<A> removed, List<A> added) {
        int index = 0;
        while (index < order.size() && !removed.contains(order.get(index))) {
            index++;
        }
        isOnLeader &= index > 0;
        order.removeAll(removed);
        removed.forEach(healthByAddress::remove);
        order.addAll(index, added);
        added.forEach(address -> healthByAddress.put(address, new Health()));
        assert !order.isEmpty();
    }

    /** Records that the response to a hold or a release was final. */
    public void onSuccess(A address, long now) {
        var health = healthByAddress.get(address);
        if (health != null) {
            health.succeededAt = now;
        }
        if (isOnLeader && address.equals(current())) {
            nextSearchAt = -Clock.NEVER;
            searchBackoff = 0;
        }
    }

    /**
     * Records the failure of a request that was sent at {@code since}. Returns whether the address's connections must
     * be replaced: behind a load balancer, a new connection may reach another node.
     */
    public boolean onFailure(A address, long since, long now) {
        var health = healthByAddress.get(address);
        if (health == null) {
            return false;
        }
        isOnLeader &= !address.equals(current());
        order.remove(address);
        order.add(address);
        if (since < health.failedAt) {
            return false;
        }
        health.failedAt = now;
        if (now - health.reconnectedAt < Constants.RECONNECT_INTERVAL) {
            return false;
        }
        health.reconnectedAt = now;
        return true;
    }

    /** Like {@link #onFailure}, unless another request has succeeded since the response was due. */
    public boolean onTimeout(A address, long since, long now) {
        var health = healthByAddress.get(address);
        return health != null && health.succeededAt <= since && onFailure(address, since, now);
    }

    /** Records the role that a node reports. Returns whether to search for the leader at all other addresses. */
    public boolean onRole(A address, boolean isLeader, long now) {
        if (isLeader && !isOnLeader) {
            var health = healthByAddress.get(address);
            if (health != null && now - health.failedAt >= Constants.LEADER_COOLDOWN) {
                order.remove(address);
                order.add(0, address);
                isOnLeader = true;
            }
        } else if (!isLeader && address.equals(current())) {
            isOnLeader = false;
            if (now >= nextSearchAt) {
                searchBackoff = Math.min(
                        Math.max(2 * searchBackoff, Constants.SEARCH_BACKOFF_MIN), Constants.SEARCH_BACKOFF_MAX);
                nextSearchAt = now + searchBackoff;
                return true;
            }
        }
        return false;
    }

    /** Postpones the new acquires and reads that would be sent to an address. */
    public void delay(A address, long delay, long now) {
        var health = healthByAddress.get(address);
        if (health != null) {
            health.notBefore = Math.max(health.notBefore, now + Math.min(delay, Constants.SLOW_DOWN_MAX));
        }
    }
}
