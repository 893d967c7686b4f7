package leasehold

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"reflect"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
)

// These tests cover what only Go has. The behaviour that all clients share is tested in tests/clients.

const testTimeout = 30 * time.Second

// modulePath depends on where the repository is hosted.
var modulePath = reflect.TypeFor[Locks]().PkgPath()

func TestMain(m *testing.M) {
	status := m.Run()
	if leaked := leakedGoroutines(); status == 0 && leaked != "" {
		fmt.Printf("closed clients leaked goroutines:\n%s", leaked)
		status = 1
	}
	os.Exit(status)
}

// leakedGoroutines waits for all goroutines in this package and net/http to exit. On timeout, it returns the remaining stacks.
func leakedGoroutines() string {
	patterns := []string{modulePath + ".", modulePath + "/internal/", "net/http."}
	var leaked string
	for deadline := time.Now().Add(testTimeout); time.Now().Before(deadline); time.Sleep(time.Millisecond) {
		stacks := make([]byte, 1<<20)
		stacks = stacks[:runtime.Stack(stacks, true)]
		leaked = ""
		for _, stack := range strings.Split(string(stacks), "\n\n") {
			inStack := func(name string) bool { return strings.Contains(stack, name) }
			if !inStack(modulePath+".TestMain") && slices.ContainsFunc(patterns, inStack) {
				leaked += stack + "\n\n"
			}
		}
		if leaked == "" {
			break
		}
	}
	return leaked
}

func testContext(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
	t.Cleanup(cancel)
	return ctx
}

func acquire(t *testing.T, locks *Locks, name string, options ...Option) *Lock {
	t.Helper()
	lock, err := locks.Acquire(testContext(t), name, options...)
	must(t, err)
	return lock
}

func newTestFake(t *testing.T) *Fake {
	fake := NewFake()
	t.Cleanup(fake.Close)
	return fake
}

// fakeHandler serves the fake's locks over plain HTTP.
func fakeHandler(fake *Fake) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if response, err := fake.cluster.RoundTrip(r); err == nil {
			w.WriteHeader(response.StatusCode)
			io.Copy(w, response.Body)
		}
	}
}

func serve(t *testing.T, handler http.HandlerFunc) (address string) {
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	return server.URL
}

func receive[T any](t *testing.T, description string, from <-chan T) T {
	t.Helper()
	select {
	case got := <-from:
		return got
	case <-time.After(testTimeout):
		t.Fatalf("timed out waiting for %s", description)
		panic("unreachable")
	}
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
