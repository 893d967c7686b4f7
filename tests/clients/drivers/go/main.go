// The Go driver of the client suite. ../../README.md has the protocol.
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/url"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"leasehold"
)

var fake *leasehold.Fake
var epoch = time.Now()

// client is created at its first use.
type client struct {
	name   string
	config leasehold.Config
	locks  *leasehold.Locks
	tasks  map[string]*leasehold.Reentrant
}

func newClient(name, hook string) *client {
	c := &client{name: name, config: leasehold.FromEnv(), tasks: map[string]*leasehold.Reentrant{}}
	c.config.Owner = name
	c.config.Logger = slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn}))
	c.config.OnLock = map[string]func(leasehold.LockReport){
		"log":   func(r leasehold.LockReport) { report(name+"-reports", string(r.Outcome), r.Names[0]) },
		"throw": func(leasehold.LockReport) { panic("a broken hook") },
		"block": func(leasehold.LockReport) { select {} },
	}[hook]
	return c
}

func (c *client) get() *leasehold.Locks {
	if c.locks == nil && fake != nil {
		c.locks = fake.Client(c.config)
	} else if c.locks == nil {
		c.locks = leasehold.New(c.config)
	}
	return c.locks
}

// handle is an acquire and its lock, a read, a watch, a load, or a fleet.
type handle struct {
	name      string
	ctx       context.Context
	cancel    context.CancelFunc
	lock      *leasehold.Lock // set before "held" is reported
	finish    chan string
	cycles    atomic.Int64
	latencies latencies
}

func main() {
	if os.Getenv("DRIVER_FAKE") != "" {
		fake = leasehold.NewFake()
	}
	current, handles := newClient("driver", "none"), map[string]*handle{}
	clients := map[string]*client{"driver": current}
	report("driver", "ready", "")
	lines := bufio.NewScanner(os.Stdin)
	for lines.Buffer(nil, 1<<20); lines.Scan(); {
		command, rest, _ := strings.Cut(lines.Text(), " ")
		switch words := strings.Fields(rest); command {
		case "client":
			if clients[words[0]] == nil {
				clients[words[0]] = newClient(words[0], words[1])
			}
			current = clients[words[0]]
		case "nodes":
			current.config.Nodes, current.locks = []string{rest}, nil
		case "close":
			go func(name string, locks *leasehold.Locks) { report(name, "closed", locks.Close()) }(current.name, current.get())
		case "orderly":
			orderly.enable(current.get())
		case "exit":
			orderly.exit()
		default:
			if handles[words[0]] == nil {
				ctx, cancel := context.WithCancel(context.Background())
				handles[words[0]] = &handle{name: words[0], ctx: ctx, cancel: cancel, finish: make(chan string, 1)}
			}
			handles[words[0]].execute(current, command, words[1:])
		}
	}
	if orderly.locks != nil {
		orderly.exit()
	}
}

func (h *handle) execute(c *client, command string, words []string) {
	switch command {
	case "acquire":
		name, options := parseRequest(c, words)
		go h.acquire(c.get(), name, options)
	case "run":
		name, options := parseRequest(c, words)
		go h.run(c.get(), name, options)
	case "lead", "exit-hook":
		h.lead(c.get(), decode(words[0]), command == "exit-hook")
	case "spawn":
		h.spawn(c.get(), decode(words[0]), milliseconds(words[1]), words[2])
	case "delegate":
		go h.delegate(c.get(), decode(words[0]), milliseconds(words[1]), words[2])
	case "finish":
		h.finish <- words[0]
	case "cancel":
		h.cancel()
	case "check":
		report(h.name, map[bool]string{true: "valid", false: "invalid"}[h.lock.Err() == nil], "")
	case "token":
		report(h.name, "token", h.lock.Token())
	case "await-loss":
		go h.reportLoss()
	case "release":
		go h.release()
	case "background":
		h.lock.ReleaseInBackground()
		report(h.name, "returned", "")
	case "lose":
		fake.Lose(decode(words[0]))
		report(h.name, "done", "")
	case "get", "list":
		go h.read(c.get(), command, decode(words[0]))
	case "watch", "watch-prefix", "watch-leader":
		go h.watch(c.get(), command, decode(words[0]))
	case "load":
		go h.load(words)
	case "fleet":
		h.fleet(words)
	case "count":
		report(h.name, "cycles", fmt.Sprint(h.cycles.Load(), time.Since(epoch).Nanoseconds()))
	case "latency":
		report(h.name, "latency", fmt.Sprint(h.latencies.drain()))
	default:
		panic("unknown command " + command)
	}
}

func (h *handle) reportError(err error) {
	event := "error"
	switch {
	case errors.Is(err, context.Canceled):
		event = "cancelled"
	case errors.Is(err, leasehold.ErrUnavailable):
		event = "unavailable"
	case errors.Is(err, leasehold.ErrHeld):
		event = "busy"
	case errors.Is(err, leasehold.ErrDeadlock):
		event = "deadlock"
	case errors.Is(err, leasehold.ErrLost):
		event = "lost"
	case errors.Is(err, leasehold.ErrClosed):
		event = "closed"
	case errors.As(err, new(*leasehold.RejectedError)):
		event = "rejected"
	}
	report(h.name, event, err)
}

func decode(word string) string { return must(url.PathUnescape(word)) }

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func report(handle, event string, text any) {
	fmt.Println(handle, event, strings.ReplaceAll(fmt.Sprint(text), "\n", " "))
}
