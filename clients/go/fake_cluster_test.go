package leasehold

import (
	"encoding/json"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// fakeCluster is the state shared by a set of fake nodes. It implements exclusive locks with FIFO queues, as specified in docs/http.md.
type fakeCluster struct {
	t     *testing.T
	clock fakeClock

	mu        sync.Mutex
	changed   *sync.Cond
	lastToken int
	holds     []*fakeHold // in arrival order
	requests  []recordedRequest
}

type fakeHold struct {
	id, owner string
	names     []string
	token     int
	reason    string // why the hold ended; empty while it is active
	note      string
	expiresAt time.Duration
}

// fakeClock follows real time, and can also be advanced manually.
type fakeClock struct{ offset atomic.Int64 }

func (c *fakeClock) now() time.Duration {
	return time.Since(processStart) + time.Duration(c.offset.Load())
}
func (c *fakeClock) advance(duration time.Duration) { c.offset.Add(int64(duration)) }

// recordedRequest is a request that a fake node received.
type recordedRequest struct {
	node *fakeNode
	path string
	body map[string]any
}

func newFakeCluster(t *testing.T) *fakeCluster {
	c := &fakeCluster{t: t, lastToken: 1000}
	c.changed = sync.NewCond(&c.mu)
	return c
}

// interceptor runs before a fake node's handler. If it returns true, the handler is skipped.
type interceptor func(w http.ResponseWriter, r *http.Request) (isHandled bool)

// fakeNode is an HTTP server for a fakeCluster, listening on its own port.
type fakeNode struct {
	cluster *fakeCluster
	server  *httptest.Server
	address string

	interceptor interceptor // guarded by cluster.mu
	killed      chan struct{}

	// Guarded by cluster.mu.
	upgradeInterceptor interceptor // if set, overrides interceptor for WebSocket upgrades
	isLeader           bool
	sockets            map[net.Conn]bool
}

func (c *fakeCluster) startNode(configure ...func(*httptest.Server)) *fakeNode {
	n := &fakeNode{cluster: c, killed: make(chan struct{}), sockets: map[net.Conn]bool{}}
	n.server = httptest.NewUnstartedServer(http.HandlerFunc(n.serve))
	c.reservePort(n.server.Listener)
	n.server.Config.ErrorLog = log.New(io.Discard, "", 0)
	for _, configure := range configure {
		configure(n.server)
	}
	if n.server.TLS == nil {
		n.server.Start()
	} else {
		n.server.StartTLS()
	}
	n.address = n.server.Listener.Addr().String()
	c.t.Cleanup(n.kill)
	return n
}

// portReservations keeps reservePort's connections reachable, because the garbage collector would otherwise close them.
var portReservations sync.Map

// reservePort keeps the listener's port in use until the process exits. Clients keep retrying a killed node, and must not reach another
// test's node on the same port.
func (c *fakeCluster) reservePort(listener net.Listener) {
	dialed, err := net.Dial("tcp", listener.Addr().String())
	if err != nil {
		c.t.Fatal(err)
	}
	accepted, err := listener.Accept()
	if err != nil {
		c.t.Fatal(err)
	}
	portReservations.Store(dialed, accepted)
}

// kill simulates a crash by closing the listener and all connections.
func (n *fakeNode) kill() {
	n.cluster.mu.Lock()
	select {
	case <-n.killed:
		n.cluster.mu.Unlock()
		return
	default:
		close(n.killed)
	}
	n.cluster.changed.Broadcast()
	n.cluster.mu.Unlock()
	n.server.Listener.Close()
	n.server.CloseClientConnections()
	n.closeSockets()
	n.server.Close()
}

func (n *fakeNode) intercept(intercept interceptor) {
	n.cluster.mu.Lock()
	defer n.cluster.mu.Unlock()
	n.interceptor = intercept
}

// hang is an interceptor that never responds.
func hang(_ http.ResponseWriter, r *http.Request) bool {
	<-r.Context().Done()
	return true
}

// respondWith returns an interceptor that sends a fixed response to every request.
func respondWith(status int, text string) interceptor {
	return func(w http.ResponseWriter, _ *http.Request) bool {
		w.WriteHeader(status)
		io.WriteString(w, text)
		return true
	}
}

// failReleases is an interceptor that fails releases with a 503 and lets other requests through.
func failReleases(w http.ResponseWriter, r *http.Request) bool {
	return r.URL.Path == releasePath && respondWith(503, `{"reason": "NO_LEADER", "message": "no majority"}`)(w, r)
}

func (n *fakeNode) serve(w http.ResponseWriter, r *http.Request) {
	if r.URL.Path == connectPath {
		n.serveWebSocket(w, r)
		return
	}
	c := n.cluster
	text, err := io.ReadAll(r.Body)
	var body map[string]any
	if err != nil || json.Unmarshal(text, &body) != nil {
		respondWith(400, `{"reason": "NOT_JSON", "message": "this is not JSON"}`)(w, r)
		return
	}
	c.mu.Lock()
	c.requests = append(c.requests, recordedRequest{n, r.URL.Path, body})
	c.changed.Broadcast()
	intercept := n.interceptor
	c.mu.Unlock()
	if intercept != nil && intercept(w, r) {
		return
	}
	var result any
	if r.URL.Path == releasePath {
		result = c.handleRelease(body["id"].(string))
	} else {
		result = c.handleHold(body, r)
	}
	json.NewEncoder(w).Encode(result)
}

func (c *fakeCluster) handleRelease(id string) any {
	c.mu.Lock()
	defer c.mu.Unlock()
	if reason := c.endHold(id, "released", ""); reason != "released" {
		return map[string]any{"released": false, "reason": reason}
	}
	return map[string]any{"released": true}
}

// handleHold responds as soon as the hold is granted, refused or lost, or when wait_ms has elapsed.
func (c *fakeCluster) handleHold(body map[string]any, r *http.Request) any {
	ttl := time.Duration(body["ttl_ms"].(float64)) * time.Millisecond
	wait, mayQueue := body["wait_ms"].(float64)
	defer time.AfterFunc(time.Duration(wait)*time.Millisecond, c.broadcast).Stop()
	defer time.AfterFunc(ttl, c.broadcast).Stop()
	respondBy := time.Now().Add(time.Duration(wait) * time.Millisecond)

	c.mu.Lock()
	defer c.mu.Unlock()
	h := c.find(body["id"].(string))
	if h == nil {
		h = &fakeHold{id: body["id"].(string), owner: body["owner"].(string)}
		for _, lock := range body["locks"].([]any) {
			if object, isObject := lock.(map[string]any); isObject {
				lock = object["name"]
			}
			h.names = append(h.names, lock.(string))
		}
		c.holds = append(c.holds, h)
	}
	h.expiresAt = c.clock.now() + ttl
	for {
		isNew := h.token == 0 && h.reason == ""
		if isNew && c.isFree(h) {
			c.lastToken++
			h.token, h.expiresAt = c.lastToken, c.clock.now()+ttl
			c.changed.Broadcast()
			break
		}
		if isNew && !mayQueue {
			h.reason = "released"
			holder := c.holder(h.names[0])
			holders := []any{}
			if holder != nil {
				holders = append(holders, map[string]any{"owner": holder.owner, "token": strconv.Itoa(holder.token)})
			}
			return map[string]any{"state": "refused", "reason": "held", "name": h.names[0], "holders": holders, "waiters": c.waiterCount()}
		}
		if h.reason != "" || !time.Now().Before(respondBy) || r.Context().Err() != nil {
			break
		}
		c.changed.Wait()
	}
	switch {
	case h.reason != "":
		return map[string]any{"state": "lost", "reason": h.reason, "note": h.note}
	case h.token == 0:
		return map[string]any{"state": "waiting", "ttl_ms": ttl.Milliseconds(), "ahead": c.waitersAhead(h)}
	}
	locks := []any{}
	for _, name := range h.names {
		locks = append(locks, map[string]any{"name": name, "mode": "exclusive", "token": strconv.Itoa(h.token)})
	}
	return map[string]any{"state": "held", "ttl_ms": ttl.Milliseconds(), "locks": locks}
}

func (c *fakeCluster) broadcast() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.changed.Broadcast()
}

func (c *fakeCluster) find(id string) *fakeHold {
	for _, h := range c.holds {
		if h.id == id {
			return h
		}
	}
	return nil
}

func (c *fakeCluster) holder(name string) *fakeHold {
	for _, h := range c.holds {
		if h.token != 0 && h.reason == "" && c.clock.now() > h.expiresAt {
			h.reason = "expired"
		}
		if h.token != 0 && h.reason == "" && slices.Contains(h.names, name) {
			return h
		}
	}
	return nil
}

// isFree reports whether none of h's locks has a holder or an earlier waiter.
func (c *fakeCluster) isFree(h *fakeHold) bool {
	for _, name := range h.names {
		if c.holder(name) != nil {
			return false
		}
		for _, other := range c.holds[:slices.Index(c.holds, h)] {
			if other.token == 0 && other.reason == "" && slices.Contains(other.names, name) {
				return false
			}
		}
	}
	return true
}

func (c *fakeCluster) waitersAhead(h *fakeHold) int {
	count := 0
	for _, other := range c.holds[:slices.Index(c.holds, h)] {
		if other.token == 0 && other.reason == "" {
			count++
		}
	}
	return count
}

func (c *fakeCluster) waiterCount() int {
	count := 0
	for _, h := range c.holds {
		if h.token == 0 && h.reason == "" {
			count++
		}
	}
	return count
}

func (c *fakeCluster) endHold(id, reason, note string) string {
	h := c.find(id)
	if h == nil {
		h = &fakeHold{id: id}
		c.holds = append(c.holds, h)
	}
	if h.reason == "" {
		h.reason, h.note = reason, note
		c.changed.Broadcast()
	}
	return h.reason
}

// forceRelease simulates an operator force-releasing the lock.
func (c *fakeCluster) forceRelease(name, note string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.endHold(c.holder(name).id, "forced", note)
}

// waitUntil blocks until condition returns true, and fails the test on timeout. The condition is evaluated with c.mu held.
func (c *fakeCluster) waitUntil(description string, condition func() bool) {
	c.t.Helper()
	deadline := time.Now().Add(testTimeout)
	defer time.AfterFunc(testTimeout, c.broadcast).Stop()
	c.mu.Lock()
	defer c.mu.Unlock()
	for !condition() {
		if time.Now().After(deadline) {
			c.t.Fatalf("timed out waiting until %s; the nodes received %d requests", description, len(c.requests))
		}
		c.changed.Wait()
	}
}

// countRequests returns the number of requests received for the given path.
func (c *fakeCluster) countRequests(path string) int {
	count := 0
	for _, request := range c.requests {
		if strings.HasPrefix(request.path, path) {
			count++
		}
	}
	return count
}

// testTimeout bounds how long a test waits for an expected event.
const testTimeout = 30 * time.Second

func toJSON(value any) string {
	text, _ := json.Marshal(value)
	return string(text)
}
