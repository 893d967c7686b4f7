package connection_test

import (
	"bufio"
	"context"
	"fmt"
	"log/slog"
	"net/url"
	"os"
	"os/exec"
	"regexp"
	"sync"
	"testing"
	"time"

	"leasehold/internal/connection"
	"leasehold/internal/hold"
	"leasehold/internal/selection"
)

func startNode(t *testing.T) *url.URL {
	binary := os.Getenv("LEASEHOLD_BIN")
	if binary == "" {
		binary = "../../../../target/debug/leasehold"
	}
	const any = "127.0.0.1:0"
	node := exec.Command(binary, "serve", "--node-id=1", "--bootstrap", "--peers=1=127.0.0.1:1", "--data-dir", t.TempDir(), "--log-format=json", "--listen", any, "--http-listen", any, "--peer-listen", any)
	log, _ := node.StderrPipe()
	if err := node.Start(); err != nil {
		t.Skip("SKIPPED: there is no node to test against (run `cargo build`, or set LEASEHOLD_BIN)")
	}
	t.Cleanup(func() { _, _ = node.Process.Kill(), node.Wait() })
	for lines := bufio.NewScanner(log); lines.Scan(); {
		if match := regexp.MustCompile(`"node started".*"http":"([^"]+)"`).FindStringSubmatch(lines.Text()); match != nil {
			return &url.URL{Scheme: "http", Host: match[1]}
		}
	}
	t.Fatal("the node did not start")
	return nil
}

type idleOwner struct{}

func (idleOwner) OnGrant(hold.Grant, time.Duration) {}
func (idleOwner) OnStop(error, time.Duration)       {}
func (idleOwner) OnEnd(error)                       {}

// A leaked write delay would block all requests except renewals.
func TestWriteDelaysAreLiftedAfterCancelOrRelease(t *testing.T) {
	now := hold.SystemClock()
	token, _ := connection.NewToken("", "")
	transport := connection.New([]*url.URL{startNode(t)}, nil, token, now)
	defer transport.Close()
	client := hold.NewClient(transport, now, slog.New(slog.DiscardHandler), nil)
	cycle := func(i int, timeout time.Duration) {
		params := connection.Params{Locks: []connection.Lock{{Name: fmt.Sprint(i % 16)}}, TTL: time.Minute}
		h := client.Start(nil, &params, true, now(), selection.Never)
		select {
		case <-h.Settled():
			if i%2 == 0 {
				h.Claim(idleOwner{}, selection.Never)
			}
		case <-time.After(timeout):
		}
		h.Cancel()
		h.WaitUntilDone(context.Background(), time.Minute)
	}
	for !transport.Route().IsWebSocket {
		cycle(0, time.Minute)
	}
	var all sync.WaitGroup
	for i := range 64 {
		all.Go(func() { cycle(i, time.Duration(i)*time.Millisecond) })
	}
	all.Wait()
	for deadline := time.Now().Add(10 * time.Second); transport.WriteDelays() != 0; time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("%d write delays leaked", transport.WriteDelays())
		}
	}
}
