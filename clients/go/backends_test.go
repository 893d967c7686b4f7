package leasehold

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"reflect"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
)

// backend is a cluster that the scenarios run against: a Fake or a real node.
type backend struct {
	newClient    func(Config) *Locks
	forceRelease func(t *testing.T, name string)
}

func (b backend) connect(t *testing.T, config Config) *Locks {
	locks := b.newClient(config)
	t.Cleanup(func() { locks.Close() })
	return locks
}

func newTestFake(t *testing.T) *Fake {
	fake := NewFake()
	t.Cleanup(fake.Close)
	return fake
}

// serveFake starts a node that serves the fake's locks over plain HTTP, and that can be intercepted and killed.
func serveFake(t *testing.T, fake *Fake) *fakeNode {
	cluster := newFakeCluster(t)
	cluster.mu.Lock()
	defer cluster.mu.Unlock()
	var node *fakeNode
	node = cluster.startNode(func(server *httptest.Server) {
		server.Config.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			body, _ := io.ReadAll(r.Body) // the server detects a disconnect only after the body has been read
			r.Body = io.NopCloser(bytes.NewReader(body))
			cluster.mu.Lock()
			intercept := node.interceptor
			cluster.mu.Unlock()
			if intercept != nil && intercept(w, r) {
				return
			}
			r.Body = io.NopCloser(bytes.NewReader(body))
			if response, err := fake.cluster.RoundTrip(r); err == nil {
				w.WriteHeader(response.StatusCode)
				io.Copy(w, response.Body)
			}
		})
	})
	return node
}

func startRealNode(t *testing.T) backend {
	binary := os.Getenv("LEASEHOLD_BIN")
	if binary == "" {
		binary = "../../target/debug/leasehold"
		if _, err := os.Stat(binary); err != nil {
			fmt.Println("SKIPPED: the Go client is not tested against a real node (run `cargo build`, or set LEASEHOLD_BIN)")
			t.SkipNow()
		}
	}
	port := freePorts(t, 4)
	address := fmt.Sprint("127.0.0.1:", port+2)
	startProcess(t, binary, "dev", "--port", strconv.Itoa(port), "--console-password", "scenario-password").waitFor(t, address)
	b := backend{newClient: func(config Config) *Locks {
		config.Nodes = []string{address}
		return New(config)
	}}
	operator := b.connect(t, Config{})
	node := operator.transport.nodes[0].addresses[0]
	b.forceRelease = func(t *testing.T, name string) {
		info := get(t, operator, name)
		var token int64
		if info.IsHeld() {
			token = info.Holders[0].Token
		} else {
			token = info.Reservations[0].Token
		}
		body := toJSON(map[string]string{"name": name, "token": fmt.Sprint(token), "reason": "test"})
		status, text, err := node.roundTrip(testContext(t), "/v1/force-release", "scenario-password", []byte(body), responseBytesMax)
		if status != http.StatusOK {
			t.Fatalf("force-release: HTTP %d: %s: %v", status, text, err)
		}
	}
	get(t, operator, "ready")
	return b
}

// freePorts returns the first of count consecutive free ports. They are below the ephemeral range, where other tests could take them.
func freePorts(t *testing.T, count int) int {
	freeCount := 0
	for port := 20000 + os.Getpid()%2000*count; port < 32768; port++ {
		listener, err := net.Listen("tcp", fmt.Sprint("127.0.0.1:", port))
		if err != nil {
			freeCount = 0
			continue
		}
		listener.Close()
		if freeCount++; freeCount == count {
			return port - count + 1
		}
	}
	t.Fatal("no free ports")
	return 0
}

// output collects the text that a process or a logger writes.
type output struct {
	mu   sync.Mutex
	text []byte
}

func (o *output) Write(text []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.text = append(o.text, text...)
	return len(text), nil
}

func (o *output) String() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return string(o.text)
}

func (o *output) waitFor(t *testing.T, pattern string) {
	t.Helper()
	pollUntil(t, o.String, regexp.MustCompile(pattern).MatchString)
}

type childProcess struct {
	output
	command *exec.Cmd
}

func startProcess(t *testing.T, path string, arguments ...string) *childProcess {
	t.Helper()
	p := &childProcess{command: exec.Command(path, arguments...)}
	p.command.Stdout, p.command.Stderr = p, p
	must(t, p.command.Start())
	t.Cleanup(func() {
		p.command.Process.Signal(syscall.SIGTERM)
		p.command.Wait()
	})
	return p
}

func pollUntil[T any](t *testing.T, read func() T, condition func(T) bool) {
	t.Helper()
	for deadline := time.Now().Add(testTimeout); !condition(read()); time.Sleep(2 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("timed out with %+v", read())
		}
	}
}

func waitForLock(t *testing.T, locks *Locks, name string, condition func(LockInfo) bool) {
	t.Helper()
	pollUntil(t, func() LockInfo { return get(t, locks, name) }, condition)
}

func get(t *testing.T, locks *Locks, name string) LockInfo {
	t.Helper()
	info, err := locks.Get(testContext(t), name)
	must(t, err)
	return info
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantEqual[T any](t *testing.T, got, want T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("got %+v, want %+v", got, want)
	}
}

func wantError(t *testing.T, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Fatalf("got %v, want %v", got, want)
	}
}

func wantMessage(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Fatalf("got %v, want an error with %q", err, text)
	}
}

func errorOf[T any](_ T, err error) error { return err }
