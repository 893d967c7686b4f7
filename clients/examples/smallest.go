// A minimal lock client that uses only the standard library and follows the steps in docs/reference/http.md.
package main

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"log"
	"net/http"
	"os"
	"strings"
	"sync/atomic"
	"syscall"
	"time"
	"unsafe"
)

type holdResponse struct {
	State, Reason, Note, Message string
	TTL                          int64 `json:"ttl_ms"`
	Locks                        []struct{ Token string }
}

var nodes = strings.Split(cmp.Or(os.Getenv("LEASEHOLD_HTTP"), "127.0.0.1:7402"), ",")

// clock returns the time in milliseconds from Linux's CLOCK_BOOTTIME, which keeps running during suspend.
func clock() int64 {
	var now syscall.Timespec
	syscall.Syscall(syscall.SYS_CLOCK_GETTIME, 7, uintptr(unsafe.Pointer(&now)), 0)
	return now.Nano() / 1e6
}

// post sends a request. On failure, it switches to the next node and returns the state "waiting", so that the caller retries.
func post(ctx context.Context, path string, body map[string]any) (result holdResponse) {
	text, _ := json.Marshal(body)
	request, _ := http.NewRequestWithContext(ctx, "POST", "http://"+nodes[0]+path, bytes.NewReader(text))
	if response, err := (&http.Client{Timeout: 5 * time.Second}).Do(request); err == nil {
		defer response.Body.Close()
		isFinal := strings.Contains("200 400 401 403 405 409 413 415 429", response.Status[:3])
		if json.NewDecoder(response.Body).Decode(&result) == nil && isFinal {
			return result
		}
	}
	nodes = append(nodes[1:], nodes[0])
	time.Sleep(100 * time.Millisecond)
	return holdResponse{State: "waiting"}
}

// withLock runs work under the lock, and exits if the lock is lost. Check isHeld before each write, and send the token with it.
func withLock(name string, work func(token string, isHeld func() bool)) {
	id, deadline := make([]byte, 16), atomic.Int64{}
	rand.Read(id)
	request := map[string]any{"id": fmt.Sprintf("%x", id), "lock": name, "ttl_ms": 30_000, "wait_ms": 3_000}
	isHeld := func() bool { return clock() < deadline.Load() }
	working, done := context.WithCancel(context.Background())
	defer done()
	for working.Err() == nil { // acquires the lock, keeps the queue position, renews, and detects a loss
		sentAt, result := clock(), post(working, "/v1/hold", request)
		if result.State != "held" && result.State != "waiting" || request["token"] != nil && !isHeld() {
			log.Fatalf("%s is not held: %+v", name, result)
		}
		if result.State == "held" {
			deadline.Store(max(deadline.Load(), sentAt+result.TTL))
		}
		if request["token"] == nil && isHeld() {
			request["token"] = result.Locks[0].Token
			go func() { work(result.Locks[0].Token, isHeld); done() }()
		}
	}
	for isHeld() && post(context.Background(), "/v1/release", map[string]any{"id": request["id"]}).State == "waiting" {
	}
}

func main() {
	withLock("orders", func(token string, isHeld func() bool) { fmt.Println("working under fencing token", token) })
}
