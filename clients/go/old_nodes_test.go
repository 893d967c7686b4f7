package leasehold

import (
	"testing"
	"time"
)

func TestMinHoldOnOldClusterFailsWithUpgradeAdvice(t *testing.T) {
	cluster := newFakeCluster(t)
	node := cluster.startNode()
	locks := connect(t, node)
	for _, intercept := range []interceptor{
		nil, // grants the lock without echoing the minimum
		respondWith(400, `{"reason": "INVALID_FIELD", "message": "min_hold_ms: not a known field"}`),
		respondWith(409, `{"reason": "LEVEL_TOO_LOW", "message": "the cluster is at level 4"}`),
	} {
		node.intercept(intercept)
		wantMessage(t, errorOf(locks.Acquire(testContext(t), "orders", MinHold(time.Millisecond))), upgradeAdvice)
		cluster.waitUntil("the lock is released", func() bool { return cluster.holds[0].reason == "released" })
	}
}

func TestWatchOnOldNodeFailsWithUpgradeAdvice(t *testing.T) {
	node := newFakeCluster(t).startNode()
	node.intercept(respondWith(404, ""))
	wantMessage(t, errorOf(connect(t, node).Watch(testContext(t), "orders")), "upgrade the nodes")
}
