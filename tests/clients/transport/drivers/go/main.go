// The Go driver of the transport suite. ../../README.md has the protocol.
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"strings"
	"sync"
	"time"

	"leasehold"
)

// handles maps each handle to its *leasehold.Lock.
var handles sync.Map

// watch is set by watch.go, which is left out for released clients that have no watches.
var watch func(locks *leasehold.Locks, name string)

func main() {
	config := leasehold.FromEnv()
	var locks *leasehold.Locks
	report("driver", "ready", "")
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		command, rest, _ := strings.Cut(lines.Text(), " ")
		switch command {
		case "nodes":
			config.Nodes, locks = []string{rest}, nil
		case "acquire":
			if locks == nil {
				locks = leasehold.New(config)
			}
			words := strings.Fields(rest)
			go acquire(locks, words[0], words[1], words[2], words[3])
		case "check":
			if lockOf(rest).Err() == nil {
				report(rest, "valid", "")
			} else {
				report(rest, "invalid", "")
			}
		case "release":
			go func() { report(rest, "released", lockOf(rest).Release()) }()
		case "background":
			// The driver must also compile with released clients, which lack this method.
			any(lockOf(rest)).(interface{ ReleaseInBackground() }).ReleaseInBackground()
			report(rest, "returned", "")
		case "watch":
			go watch(locks, rest)
		case "close":
			go func(locks *leasehold.Locks) { report("driver", "closed", locks.Close()) }(locks)
		default:
			panic("unknown command " + command)
		}
	}
}

func acquire(locks *leasehold.Locks, handle, name, ttl, wait string) {
	options := []leasehold.Option{leasehold.TTL(milliseconds(ttl))}
	if wait == "longest" {
		options = append(options, leasehold.MaxWait(math.MaxInt64))
	} else if wait != "forever" {
		options = append(options, leasehold.MaxWait(milliseconds(wait)))
	}
	lock, err := locks.Acquire(context.Background(), name, options...)
	var rejected *leasehold.RejectedError
	switch {
	case err == nil:
		handles.Store(handle, lock)
		report(handle, "held", lock.Token())
		<-lock.Context().Done()
		if cause := context.Cause(lock.Context()); errors.Is(cause, leasehold.ErrLost) {
			report(handle, "lost", cause)
		}
	case errors.Is(err, leasehold.ErrUnavailable):
		report(handle, "unavailable", err)
	case errors.Is(err, leasehold.ErrHeld):
		report(handle, "busy", err)
	case errors.As(err, &rejected):
		report(handle, "rejected", err)
	default:
		report(handle, "error", err)
	}
}

func lockOf(handle string) *leasehold.Lock {
	lock, _ := handles.Load(handle)
	return lock.(*leasehold.Lock)
}

func milliseconds(text string) time.Duration {
	duration, err := time.ParseDuration(text + "ms")
	if err != nil {
		panic(err)
	}
	return duration
}

func report(handle, event string, text any) {
	fmt.Println(handle, event, strings.ReplaceAll(fmt.Sprint(text), "\n", " "))
}
