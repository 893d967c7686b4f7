// Workers on different nodes contend for few locks until standard input ends; a JSON line for every hold. What they report is
// what the package leasehold lets them believe.
package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"math/rand"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"
	"unsafe"

	"leasehold"
)

const (
	ttl   = 5 * time.Second
	pause = 4 * time.Millisecond
	// A node is asked who holds the lock in this part of the holds.
	shown = 0.7
	// One hold in so many lasts until it was renewed.
	longOneIn, long = 200, 1500 * time.Millisecond
	// A new client begins at any of the nodes.
	holdsOfAClient = 10
)

var (
	nodes = strings.Split(os.Getenv("LEASEHOLD_HTTP"), ",")
	locks = strings.Split(os.Getenv("LEASEHOLD_LOCKS"), ",")

	output sync.Mutex
)

// hold is what a worker sees. Times are CLOCK_MONOTONIC, in nanoseconds: one clock for all processes of a machine.
type hold struct {
	Worker  string  `json:"worker"`
	Node    int     `json:"node"`
	Lock    string  `json:"lock"`
	Owner   string  `json:"owner"`
	Token   string  `json:"token"`
	Entered int64   `json:"entered"`
	Holder  *holder `json:"holder"`
	Seen    int64   `json:"seen"`
	Until   int64   `json:"until"`
	Left    int64   `json:"left"`
}

// holder is what a node tells others.
type holder struct {
	Owner    string `json:"owner"`
	Token    string `json:"token"`
	Metadata string `json:"metadata"`
}

func now() int64 {
	var now syscall.Timespec
	if _, _, errno := syscall.Syscall(syscall.SYS_CLOCK_GETTIME, 1, uintptr(unsafe.Pointer(&now)), 0); errno != 0 {
		panic(errno)
	}
	return now.Nano()
}

// shownHolder asks a node who holds a lock. It returns nil when the node says nothing.
func shownHolder(node int, lock string) *holder {
	if rand.Float64() > shown {
		return nil
	}
	question, _ := json.Marshal(map[string]string{"name": lock, "namespace": os.Getenv("LEASEHOLD_NAMESPACE")})
	answer, err := (&http.Client{Timeout: 2 * time.Second}).Post("http://"+nodes[node]+"/v1/lock", "application/json", bytes.NewReader(question))
	if err != nil {
		return nil
	}
	defer answer.Body.Close()
	var told struct{ Holders []holder }
	if json.NewDecoder(answer.Body).Decode(&told) != nil || len(told.Holders) == 0 {
		return nil
	}
	return &told.Holders[0]
}

// work holds a lock for a moment, and looks at it all the while.
func work(worker string, node int, name string, lock *leasehold.Lock) {
	entered := now()
	h := hold{Worker: worker, Node: node, Lock: name, Owner: worker, Token: strconv.FormatInt(lock.Token(), 10), Entered: entered, Until: entered, Left: entered}
	h.Holder, h.Seen = shownHolder(node, name), now()
	end := time.Now().Add(time.Duration(rand.Int63n(int64(pause))))
	if rand.Intn(longOneIn) == 0 {
		end = time.Now().Add(long)
	}
	for {
		// Until the end of the last look that found it held, nobody else may be in.
		remaining := lock.Remaining()
		if remaining <= 0 {
			break
		}
		h.Left = now()
		h.Until = h.Left + int64(remaining)
		if time.Now().After(end) {
			break
		}
		time.Sleep(2 * time.Millisecond)
	}
	line, _ := json.Marshal(h)
	output.Lock()
	defer output.Unlock()
	fmt.Println(string(line))
}

// contend starts with a client of only one node, so that holds pass through followers, too: other clients move to the leader.
func contend(ctx context.Context, worker, firstNode string) {
	for addresses := []string{firstNode}; ctx.Err() == nil; addresses = nodes {
		node := new(answered)
		client := leasehold.New(leasehold.Config{Nodes: addresses, Owner: worker, TTL: ttl, Namespace: os.Getenv("LEASEHOLD_NAMESPACE"), Logger: slog.New(node)})
		for i := 0; i < holdsOfAClient && ctx.Err() == nil; i++ {
			name := locks[rand.Intn(len(locks))]
			err := client.Do(context.Background(), name, func(ctx context.Context) error {
				work(worker, node.index(), name, leasehold.FromContext(ctx))
				return nil
			}, leasehold.Metadata("http go"), leasehold.MaxWait(2*time.Second))
			if err != nil {
				fmt.Fprintf(os.Stderr, "%s: %v\n", worker, err)
			}
			time.Sleep(time.Duration(rand.Int63n(int64(pause))))
		}
		client.Close()
	}
}

// answered is a log that remembers which node granted the last lock.
type answered struct {
	mu   sync.Mutex
	node string
}

func (a *answered) Enabled(context.Context, slog.Level) bool { return true }
func (a *answered) WithAttrs([]slog.Attr) slog.Handler       { return a }
func (a *answered) WithGroup(string) slog.Handler            { return a }

func (a *answered) Handle(_ context.Context, record slog.Record) error {
	if record.Message == "acquired lock" {
		record.Attrs(func(attribute slog.Attr) bool {
			if attribute.Key == "node" {
				a.mu.Lock()
				defer a.mu.Unlock()
				a.node = attribute.Value.String()
			}
			return true
		})
	}
	return nil
}

func (a *answered) index() int {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.Index(nodes, a.node)
}

func main() {
	workers, err := strconv.Atoi(os.Getenv("LEASEHOLD_WORKERS"))
	if err != nil {
		workers = 16
	}
	ctx, stop := context.WithCancel(context.Background())
	var all sync.WaitGroup
	for number := 0; number < workers; number++ {
		worker, firstNode := fmt.Sprintf("go-%d", number), nodes[number%len(nodes)]
		all.Add(1)
		go func() {
			defer all.Done()
			contend(ctx, worker, firstNode)
		}()
	}
	io.Copy(io.Discard, os.Stdin)
	stop()
	all.Wait()
}
