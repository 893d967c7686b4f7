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

// write returns a file with this text.
func write(t *testing.T, text string) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

func TestTLSWithTheCertificateOfTheCluster(t *testing.T) {
	t.Parallel()
	cluster := newFakeCluster(t)
	node := cluster.start(func(server *httptest.Server) { server.TLS = &tls.Config{} })
	ca := write(t, string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: node.server.Certificate().Raw})))
	lock := acquire(t, cluster.connect(Config{Nodes: []string{node.address}, TLSCA: ca, Token: "lht_x"}), "orders")
	lock.Release()

	failed := newFailures("certificate")
	stranger := cluster.connect(Config{Nodes: []string{"https://" + node.address}, Logger: slog.New(failed)})
	clock := &fakeClock{}
	stranger.now = clock.now
	go func() {
		<-failed.seen
		clock.skip(unreachableAfter)
	}()
	_, err := stranger.Acquire(testContext(t), "orders")
	if !errors.Is(err, ErrUnavailable) || !strings.Contains(err.Error(), "LEASEHOLD_TLS_CA") {
		t.Fatalf("got %v", err)
	}
}

func TestAReplacedTokenIsReadFromItsFile(t *testing.T) {
	t.Parallel()
	cluster := newFakeCluster(t)
	node := cluster.start()
	valid := "lht_1"
	node.set(func(w http.ResponseWriter, r *http.Request) bool {
		cluster.mu.Lock()
		isValid := r.Header.Get("Authorization") == "Bearer "+valid
		cluster.mu.Unlock()
		return !isValid && says(401, `{"reason": "TOKEN_UNKNOWN", "message": "the token is unknown"}`)(w, r)
	})
	file := write(t, "lht_1\n")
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

func TestAConnectionThatIsClosedWhileIdleIsNoFailure(t *testing.T) {
	t.Parallel()
	cluster := newFakeCluster(t)
	node := cluster.start()
	node.setUpgrade(says(404, ""))
	failed := newFailures("")
	locks := cluster.connect(Config{Nodes: []string{node.address}, Logger: slog.New(failed)})
	answered := map[string]bool{}
	node.set(func(w http.ResponseWriter, r *http.Request) bool {
		cluster.mu.Lock()
		isReused := answered[r.RemoteAddr]
		answered[r.RemoteAddr] = true
		cluster.mu.Unlock()
		if !isReused {
			return false
		}
		// Such as a proxy that closes the connection just when it is used again.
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
	if len(answered) < 6 || len(failed.seen) > 0 {
		t.Fatalf("%d connections, %d failures", len(answered), len(failed.seen))
	}
}

// byName returns a client of one host name, whose addresses 10.0.0.1, 10.0.0.2 and so on are mapped to the nodes.
func byName(nodes ...*fakeNode) *Locks {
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

func TestSlowLookupDelaysNoConnection(t *testing.T) {
	t.Parallel()
	node := newFakeCluster(t).start()
	locks := byName(node)
	acquire(t, locks, "orders").Release()

	asked, silence := make(chan bool, 1), make(chan struct{})
	defer close(silence)
	locks.transport.mu.Lock()
	locks.transport.nodes[0].resolvedAt = time.Time{}
	locks.transport.lookup = func(context.Context, string) ([]string, error) {
		asked <- true
		<-silence
		return nil, errors.New("no response")
	}
	locks.transport.mu.Unlock()
	node.cutSockets()
	acquire(t, locks, "orders").Release()
	receive(t, "lookup", asked)
}

func TestFailingAddressOfHostNameIsSkipped(t *testing.T) {
	t.Parallel()
	for name, fail := range map[string]func(*fakeNode){
		"refuses connections": (*fakeNode).kill,
		"hangs":               func(n *fakeNode) { n.set(hangs) },
		"hangs after upgrade": func(n *fakeNode) { n.set(hangs); n.setUpgrade(accepts) },
		"hangs without one":   func(n *fakeNode) { n.set(hangs); n.setUpgrade(says(404, "")) },
		"returns 503":         func(n *fakeNode) { n.set(says(503, `{"reason": "NO_LEADER"}`)); n.setUpgrade(accepts) },
		"returns garbage":     func(n *fakeNode) { n.set(says(200, "<html>")) },
	} {
		fail := fail
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cluster := newFakeCluster(t)
			bad := cluster.start()
			fail(bad)
			acquire(t, byName(bad, cluster.start()), "orders", TTL(6*time.Second)).Release()
		})
	}
}

func TestFailedUpgradeFallsBackAndIsRetried(t *testing.T) {
	t.Parallel()
	for name, upgrade := range map[string]mood{
		"hangs": hangs,
		"drops": func(http.ResponseWriter, *http.Request) bool { panic(http.ErrAbortHandler) },
		"wrong accept key": func(_ http.ResponseWriter, r *http.Request) bool {
			r.Header.Set("Sec-WebSocket-Key", "another")
			return false
		},
	} {
		upgrade := upgrade
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			node := newFakeCluster(t).start()
			node.setUpgrade(upgrade)
			locks := connect(t, node)
			acquire(t, locks, "orders").Release()
			if !locks.transport.nodes[0].uses(plainRequests) {
				t.Fatal("the client uses the WebSocket")
			}

			node.setUpgrade(nil)
			locks.transport.mu.Lock()
			a := locks.transport.nodes[0].addresses[0]
			if a.upgradeAt = (time.Time{}); a.socket != nil {
				a.socket.close()
			}
			locks.transport.mu.Unlock()
			for ctx := testContext(t); !locks.transport.nodes[0].uses(webSocket); {
				if err := locks.Do(ctx, "orders", func(context.Context) error { return nil }); err != nil {
					t.Fatal(err)
				}
			}
		})
	}
}

func TestCutSocketIsNoFailure(t *testing.T) {
	t.Parallel()
	cluster := newFakeCluster(t)
	node, failed := cluster.start(), newFailures("")
	first := acquire(t, connect(t, node), "orders")
	locks, done := cluster.connect(Config{Nodes: []string{node.address}, Logger: slog.New(failed)}), make(chan error)
	go func() { done <- locks.Do(testContext(t), "orders", func(context.Context) error { return nil }) }()
	cluster.until("the waiter long-polls", func() bool {
		return slices.ContainsFunc(cluster.asked, func(a asked) bool { return a.body["token"] == nil && a.body["wait_ms"] != 0.0 })
	})
	node.cutSockets()
	first.Release()
	if err := receive(t, "lock", done); err != nil || len(failed.seen) > 0 {
		t.Fatalf("%v, %d failures", err, len(failed.seen))
	}
}

func TestHeldLockMovesToLeaderAndFollowerSocketsClose(t *testing.T) {
	t.Parallel()
	for name, client := range map[string]func(...*fakeNode) *Locks{
		"one name": byName,
		"three nodes": func(nodes ...*fakeNode) *Locks {
			locks := connect(t, nodes...)
			locks.transport.first.Store(0)
			return locks
		},
	} {
		client := client
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cluster := newFakeCluster(t)
			nodes := []*fakeNode{cluster.start(), cluster.start(), cluster.start()}
			nodes[2].isLeader = true
			lock := acquire(t, client(nodes...), "orders")
			cluster.until("only the leader is in use", func() bool {
				return cluster.asked[len(cluster.asked)-1].node == nodes[2] && len(nodes[0].sockets)+len(nodes[1].sockets) == 0
			})
			if err := lock.Release(); err != nil {
				t.Fatal(err)
			}
		})
	}
}

func TestLargeRequestIsSentPlain(t *testing.T) {
	t.Parallel()
	cluster := newFakeCluster(t)
	node := cluster.start()
	node.set(func(w http.ResponseWriter, r *http.Request) bool {
		return r.Method == http.MethodPost && says(413, `{"reason": "TOO_LARGE"}`)(w, r)
	})
	_, err := connect(t, node).Acquire(testContext(t), "orders", Metadata(strings.Repeat("x", batchBytesMax)))
	if rejected := (*RejectedError)(nil); !errors.As(err, &rejected) || rejected.Reason != "TOO_LARGE" {
		t.Fatalf("got %v", err)
	}
}

// A delay that is never lifted would hold back all requests but renewals.
func TestCancelledAndFinishedCallersLiftTheirWriteDelays(t *testing.T) {
	t.Parallel()
	node := newFakeCluster(t).start()
	node.isLeader = true
	locks := connect(t, node)
	acquire(t, locks, "orders").Release()
	socket := locks.transport.leader.Load()
	var callers sync.WaitGroup
	for i := 0; i < 64; i++ {
		callers.Add(1)
		go func(i int) {
			defer callers.Done()
			ctx, cancel := context.WithTimeout(context.Background(), time.Duration(i)*time.Millisecond)
			defer cancel()
			if lock, err := locks.Acquire(ctx, fmt.Sprint(i%16)); err == nil && i%2 == 0 {
				lock.Release()
			} else if err == nil {
				lock.ReleaseInBackground()
			}
		}(i)
	}
	callers.Wait()
	locks.Close()
	for ctx := testContext(t); socket != nil && socket.delays.Load() != 0; runtime.Gosched() {
		if ctx.Err() != nil {
			t.Fatalf("%d delays are left", socket.delays.Load())
		}
	}
}
