package leasehold

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"testing"
)

// failResume returns an interceptor that fails the long polls after the given revision.
func failResume(revision, reason string) interceptor {
	return func(w http.ResponseWriter, r *http.Request) bool {
		body, _ := io.ReadAll(r.Body)
		return bytes.Contains(body, []byte(`"after":"`+revision+`"`)) && respondWith(410, `{"reason": "`+reason+`"}`)(w, r)
	}
}

// watchTwoNodes returns a watcher whose next request is a long poll to nodes[0], after revision 1. That request is sent only once the test
// has received the event for the returned lock.
func watchTwoNodes(t *testing.T) (w *Watcher[Event], nodes []*fakeNode, lock *Lock) {
	fake := newTestFake(t)
	nodes = []*fakeNode{serveFake(t, fake), serveFake(t, fake)}
	locks := connect(t, nodes...)
	locks.transport.readNode.Store(0)
	w, err := locks.Watch(testContext(t), "orders")
	must(t, err)
	served := &locks.transport.nodes[0].readAddress
	served.Store(nil)
	lock = acquire(t, fake.Client(Config{}), "orders")
	pollUntil(t, served.Load, func(a *address) bool { return a != nil })
	return w, nodes, lock
}

func TestWatchResumesOnAnotherNode(t *testing.T) {
	t.Parallel()
	for name, fail := range map[string]func(*fakeNode){
		"killed":    (*fakeNode).kill,
		"hung":      func(n *fakeNode) { n.intercept(hang) },
		"restarted": func(n *fakeNode) { n.intercept(failResume("1", "REVISION_GONE")) },
		"older":     func(n *fakeNode) { n.intercept(respondWith(404, "")) },
	} {
		fail := fail
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w, nodes, lock := watchTwoNodes(t)
			fail(nodes[0])
			must(t, lock.Release())
			wantEvent(t, w, EventGranted, lock)
			wantEvent(t, w, EventReleased, lock)
		})
	}
}

func TestWatchReportsGapAndContinues(t *testing.T) {
	for _, reason := range []string{"REVISION_GONE", "REVISION_AHEAD"} {
		w, nodes, lock := watchTwoNodes(t)
		for _, node := range nodes {
			node.intercept(failResume("1", reason))
		}
		must(t, lock.Release())
		wantEvent(t, w, EventGranted, lock)
		wantEqual(t, receive(t, "the gap", w.C), Event{Type: EventGap, Revision: "2"})
		wantEvent(t, w, EventGranted, acquire(t, lock.hold.client, "orders"))
	}
}

func TestWatcherRetriesAfterOutage(t *testing.T) {
	pollCount := 0
	w := startWatcher(testContext(t), newTestFake(t).Client(Config{}), nil, func(context.Context) ([]int, error) {
		if pollCount++; pollCount < 3 {
			return nil, ErrUnavailable
		}
		return []int{pollCount}, nil
	})
	wantEqual(t, receive(t, "a change", w.C), 3)
}

func TestRejectionEndsWatch(t *testing.T) {
	w, nodes, lock := watchTwoNodes(t)
	nodes[0].intercept(respondWith(403, `{"reason": "ACCESS_DENIED", "message": "revoked"}`))
	wantEvent(t, w, EventGranted, lock)
	wantEqual(t, receive(t, "the end", w.C), Event{})
	wantMessage(t, w.Err(), "ACCESS_DENIED")
}

func TestWatcherReportsWhyItEnded(t *testing.T) {
	for _, want := range []error{nil, context.Canceled, ErrClosed} {
		locks := newTestFake(t).Client(Config{})
		ctx, cancel := context.WithCancel(testContext(t))
		w, err := locks.Watch(ctx, "orders")
		must(t, err)
		map[error]func(){nil: w.Close, context.Canceled: cancel, ErrClosed: func() { locks.Close() }}[want]()
		wantEqual(t, receive(t, "the end", w.C), Event{})
		wantError(t, w.Err(), want)
		wantError(t, errorOf(locks.Get(ctx, "orders")), want)
		cancel()
	}
}

func TestWatchesDoNotBlockLocksOrReads(t *testing.T) {
	locks := newTestFake(t).Client(Config{})
	for i := 0; i < 2*longPollsMax; i++ {
		must(t, errorOf(locks.Watch(testContext(t), "idle")))
	}
	wantEqual(t, len(locks.transport.readSlots)+len(locks.transport.nodes[0].addresses[0].shortRequestSlots), 0)
	must(t, acquire(t, locks, "orders").Release())
}

func TestGetSkipsAddressOfAnotherServerAndDecodesBinaryValue(t *testing.T) {
	cluster := newFakeCluster(t)
	other, node := cluster.startNode(), cluster.startNode()
	other.intercept(respondWith(200, `{}`))
	node.intercept(respondWith(200, `{"revision": 7, "holders": [{"token": "3", "value": null, "value_hex": "ff01"}]}`))
	wantEqual(t, get(t, connectByHostName(other, node), "orders").Holders, []HolderInfo{{Grant: Grant{Token: 3}, Value: "\xff\x01"}})
}
