package leasehold

import (
	"context"
	"crypto/tls"
	"encoding/pem"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

// writeTempFile writes text to a temporary file and returns its path.
func writeTempFile(t *testing.T, text string) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

func TestTLSConnectsOnlyWithClusterCA(t *testing.T) {
	t.Parallel()
	cluster := newFakeCluster(t)
	node := cluster.startNode(func(server *httptest.Server) { server.TLS = &tls.Config{} })
	ca := writeTempFile(t, string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: node.server.Certificate().Raw})))
	lock := acquire(t, cluster.connect(Config{Nodes: []string{node.address}, TLSCA: ca, Token: "lht_x"}), "orders")
	lock.Release()

	failures := newFailureLog("certificate")
	untrusting := cluster.connect(Config{Nodes: []string{"https://" + node.address}, Logger: slog.New(failures)})
	clock := &fakeClock{}
	untrusting.now = clock.now
	go func() {
		<-failures.seen
		clock.advance(unreachableTimeout)
	}()
	_, err := untrusting.Acquire(testContext(t), "orders")
	if !errors.Is(err, ErrUnavailable) || !strings.Contains(err.Error(), "LEASEHOLD_TLS_CA") {
		t.Fatalf("got %v", err)
	}
}

func TestRotatedTokenIsReloadedFromFile(t *testing.T) {
	t.Parallel()
	cluster := newFakeCluster(t)
	node := cluster.startNode()
	valid := "lht_1"
	node.intercept(func(w http.ResponseWriter, r *http.Request) bool {
		cluster.mu.Lock()
		isValid := r.Header.Get("Authorization") == "Bearer "+valid
		cluster.mu.Unlock()
		return !isValid && respondWith(401, `{"reason": "TOKEN_UNKNOWN", "message": "the token is unknown"}`)(w, r)
	})
	file := writeTempFile(t, "lht_1\n")
	locks := cluster.connect(Config{Nodes: []string{node.address}, TokenFile: file})
	acquire(t, locks, "orders").Release()

	cluster.mu.Lock()
	valid = "lht_2"
	cluster.mu.Unlock()
	_, err := locks.Acquire(testContext(t), "orders")
	var rejected *RejectedError
	if !errors.As(err, &rejected) || rejected.Reason != "TOKEN_UNKNOWN" {
		t.Fatalf("with an old token: %v", err)
	}
	if err := os.WriteFile(file, []byte("lht_2"), 0o600); err != nil {
		t.Fatal(err)
	}
	acquire(t, locks, "orders").Release()
}

func TestClosedIdleConnectionDoesNotCountAsFailure(t *testing.T) {
	t.Parallel()
	cluster := newFakeCluster(t)
	node := cluster.startNode()
	node.interceptUpgrade(respondWith(404, ""))
	failures := newFailureLog("")
	locks := cluster.connect(Config{Nodes: []string{node.address}, Logger: slog.New(failures)})
	seen := map[string]bool{}
	node.intercept(func(w http.ResponseWriter, r *http.Request) bool {
		cluster.mu.Lock()
		isReused := seen[r.RemoteAddr]
		seen[r.RemoteAddr] = true
		cluster.mu.Unlock()
		if !isReused {
			return false
		}
		// Simulate a proxy that closes an idle connection just as it is reused.
		connection, _, err := w.(http.Hijacker).Hijack()
		if err != nil {
			t.Error(err)
			return true
		}
		connection.Close()
		return true
	})
	for range [3]int{} {
		acquire(t, locks, "orders").Release()
	}
	if len(seen) < 6 || len(failures.seen) > 0 {
		t.Fatalf("%d connections, %d failures", len(seen), len(failures.seen))
	}
}

// connectByHostName returns a client with a single host name that resolves to 10.0.0.1, 10.0.0.2 and so on. Connections to these
// addresses are redirected to the given nodes.
func connectByHostName(nodes ...*fakeNode) *Locks {
	locks := nodes[0].cluster.connect(Config{Nodes: []string{"locks.test"}})
	var ips []string
	for i := range nodes {
		ips = append(ips, fmt.Sprint("10.0.0.", i+1))
	}
	locks.transport.lookup = func(context.Context, string) ([]string, error) { return ips, nil }
	locks.transport.dial = func(ctx context.Context, network, address string) (net.Conn, error) {
		node := nodes[slices.Index(ips, strings.TrimSuffix(address, ":"+defaultPort))]
		return new(net.Dialer).DialContext(ctx, network, node.address)
	}
	return locks
}

func TestSlowDNSLookupDoesNotDelayReconnect(t *testing.T) {
	t.Parallel()
	node := newFakeCluster(t).startNode()
	locks := connectByHostName(node)
	acquire(t, locks, "orders").Release()

	lookupStarted, unblock := make(chan bool, 1), make(chan struct{})
	defer close(unblock)
	locks.transport.mu.Lock()
	locks.transport.nodes[0].resolvedAt = time.Time{}
	locks.transport.lookup = func(context.Context, string) ([]string, error) {
		lookupStarted <- true
		<-unblock
		return nil, errors.New("no response")
	}
	locks.transport.mu.Unlock()
	node.closeSockets()
	acquire(t, locks, "orders").Release()
	receive(t, "lookup", lookupStarted)
}

func TestFailingAddressOfHostNameIsSkipped(t *testing.T) {
	t.Parallel()
	for name, fail := range map[string]func(*fakeNode){
		"refuses connections": (*fakeNode).kill,
		"hangs":               func(n *fakeNode) { n.intercept(hang) },
		"hangs after upgrade": func(n *fakeNode) { n.intercept(hang); n.interceptUpgrade(passThrough) },
		"hangs on plain HTTP": func(n *fakeNode) { n.intercept(hang); n.interceptUpgrade(respondWith(404, "")) },
		"returns 503": func(n *fakeNode) {
			n.intercept(respondWith(503, `{"reason": "NO_LEADER"}`))
			n.interceptUpgrade(passThrough)
		},
		"returns garbage": func(n *fakeNode) { n.intercept(respondWith(200, "<html>")) },
	} {
		fail := fail
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cluster := newFakeCluster(t)
			bad := cluster.startNode()
			fail(bad)
			acquire(t, connectByHostName(bad, cluster.startNode()), "orders", TTL(6*time.Second)).Release()
		})
	}
}

func TestFailedUpgradeFallsBackAndIsRetried(t *testing.T) {
	t.Parallel()
	for name, upgrade := range map[string]interceptor{
		"hangs":            hang,
		"drops connection": func(http.ResponseWriter, *http.Request) bool { panic(http.ErrAbortHandler) },
		"wrong accept key": func(_ http.ResponseWriter, r *http.Request) bool {
			r.Header.Set("Sec-WebSocket-Key", "another")
			return false
		},
	} {
		upgrade := upgrade
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			node := newFakeCluster(t).startNode()
			node.interceptUpgrade(upgrade)
			locks := connect(t, node)
			acquire(t, locks, "orders").Release()
			if !locks.transport.nodes[0].usesProtocol(plainHTTP) {
				t.Fatal("the client uses the WebSocket")
			}

			node.interceptUpgrade(nil)
			locks.transport.mu.Lock()
			a := locks.transport.nodes[0].addresses[0]
			if a.nextUpgradeAt = (time.Time{}); a.socket != nil {
				a.socket.close()
			}
			locks.transport.mu.Unlock()
			for ctx := testContext(t); !locks.transport.nodes[0].usesProtocol(webSocket); {
				if err := locks.Do(ctx, "orders", func(context.Context) error { return nil }); err != nil {
					t.Fatal(err)
				}
			}
		})
	}
}

func TestDroppedWebSocketDoesNotCountAsFailure(t *testing.T) {
	t.Parallel()
	cluster := newFakeCluster(t)
	node, failures := cluster.startNode(), newFailureLog("")
	first := acquire(t, connect(t, node), "orders")
	locks, done := cluster.connect(Config{Nodes: []string{node.address}, Logger: slog.New(failures)}), make(chan error)
	go func() { done <- locks.Do(testContext(t), "orders", func(context.Context) error { return nil }) }()
	cluster.waitUntil("the waiter long-polls", func() bool {
		return slices.ContainsFunc(cluster.requests, func(a recordedRequest) bool { return a.body["token"] == nil && a.body["wait_ms"] != 0.0 })
	})
	node.closeSockets()
	first.Release()
	if err := receive(t, "lock", done); err != nil || len(failures.seen) > 0 {
		t.Fatalf("%v, %d failures", err, len(failures.seen))
	}
}

func TestHeldLockMovesToLeaderAndFollowerSocketsClose(t *testing.T) {
	t.Parallel()
	for name, client := range map[string]func(...*fakeNode) *Locks{
		"one name": connectByHostName,
		"three nodes": func(nodes ...*fakeNode) *Locks {
			locks := connect(t, nodes...)
			locks.transport.firstNode.Store(0)
			return locks
		},
	} {
		client := client
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cluster := newFakeCluster(t)
			nodes := []*fakeNode{cluster.startNode(), cluster.startNode(), cluster.startNode()}
			nodes[2].isLeader = true
			lock := acquire(t, client(nodes...), "orders")
			cluster.waitUntil("only the leader is in use", func() bool {
				return cluster.requests[len(cluster.requests)-1].node == nodes[2] && len(nodes[0].sockets)+len(nodes[1].sockets) == 0
			})
			if err := lock.Release(); err != nil {
				t.Fatal(err)
			}
		})
	}
}

func TestLargeRequestIsSentOverPlainHTTP(t *testing.T) {
	t.Parallel()
	cluster := newFakeCluster(t)
	node := cluster.startNode()
	node.intercept(func(w http.ResponseWriter, r *http.Request) bool {
		return r.Method == http.MethodPost && respondWith(413, `{"reason": "TOO_LARGE"}`)(w, r)
	})
	_, err := connect(t, node).Acquire(testContext(t), "orders", Metadata(strings.Repeat("x", batchBytesMax)))
	if rejected := (*RejectedError)(nil); !errors.As(err, &rejected) || rejected.Reason != "TOO_LARGE" {
		t.Fatalf("got %v", err)
	}
}

// A leaked write delay would block all requests except renewals.
func TestWriteDelaysAreLiftedAfterCancelOrRelease(t *testing.T) {
	t.Parallel()
	node := newFakeCluster(t).startNode()
	node.isLeader = true
	locks := connect(t, node)
	acquire(t, locks, "orders").Release()
	socket := locks.transport.leader.Load()
	var wg sync.WaitGroup
	for i := 0; i < 64; i++ {
		wg.Add(1)
		go func(i int) {
			defer wg.Done()
			ctx, cancel := context.WithTimeout(context.Background(), time.Duration(i)*time.Millisecond)
			defer cancel()
			if lock, err := locks.Acquire(ctx, fmt.Sprint(i%16)); err == nil && i%2 == 0 {
				lock.Release()
			} else if err == nil {
				lock.ReleaseInBackground()
			}
		}(i)
	}
	wg.Wait()
	locks.Close()
	for ctx := testContext(t); socket != nil && socket.writeDelays.Load() != 0; runtime.Gosched() {
		if ctx.Err() != nil {
			t.Fatalf("%d write delays leaked", socket.writeDelays.Load())
		}
	}
}
