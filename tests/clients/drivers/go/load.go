package main

import (
	"context"
	"fmt"
	"math/rand"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"leasehold"
)

// A cycleFunc acquires a lock, calls work, and releases the lock. It panics on an error.
type cycleFunc func(name string, work func())

// A loadClient stands for one application process, whose callers share its connections.
type loadClient struct {
	newCaller func() (cycle cycleFunc, close func())
	close     func() error
}

// Plug-ins add their libraries in init.
var libraries = map[string]func(addresses []string, callers int) loadClient{
	"leasehold": func(addresses []string, _ int) loadClient {
		return connectLeasehold(addresses, func(lock *leasehold.Lock) { check(lock.Release()) })
	},
	"background": func(addresses []string, _ int) loadClient {
		return connectLeasehold(addresses, (*leasehold.Lock).ReleaseInBackground)
	},
}

// statelessClient returns a client whose callers need no state of their own.
func statelessClient(cycle cycleFunc, close func() error) loadClient {
	return loadClient{func() (cycleFunc, func()) { return cycle, func() {} }, close}
}

func connectLeasehold(addresses []string, release func(*leasehold.Lock)) loadClient {
	locks := leasehold.New(leasehold.Config{Nodes: addresses})
	return statelessClient(func(name string, work func()) {
		lock := must(locks.Acquire(context.Background(), name))
		work()
		release(lock)
	}, locks.Close)
}

// load runs callers that acquire and release locks until the handle is cancelled.
func (h *handle) load(words []string) {
	connect, addresses, isHot, prefix := libraries[words[0]], strings.Split(words[1], ","), words[4] == "hot", words[5]
	callers, clients := must(strconv.Atoi(words[2])), make([]loadClient, must(strconv.Atoi(words[3])))
	for i := range clients {
		clients[i] = connect(addresses, callers/len(clients))
	}
	var meanGap float64 // between the cycles of one caller, in nanoseconds
	var meanHold time.Duration
	for _, option := range words[6:] {
		switch name, value, _ := strings.Cut(option, "="); name {
		case "rate":
			meanGap = float64(callers) * 1e9 / must(strconv.ParseFloat(value, 64))
		case "hold":
			meanHold = milliseconds(value)
		}
	}
	var running sync.WaitGroup
	running.Add(callers)
	for caller := range callers {
		go func(client loadClient, callerPrefix string) {
			defer running.Done()
			cycle, closeCaller := client.newCaller()
			defer closeCaller()
			for number, due := 0, time.Now(); ; number++ {
				start := time.Now()
				if meanGap > 0 {
					due = due.Add(time.Duration(rand.ExpFloat64() * meanGap))
					start = sleepUntil(h.ctx, due)
				}
				if h.ctx.Err() != nil {
					return
				}
				work := func() {
					h.latencies.record(start)
					// Holds of equal length would keep the callers in step, which favors a server that batches.
					time.Sleep(time.Duration(rand.ExpFloat64() * float64(meanHold)))
				}
				if isHot {
					cycle(prefix, func() { checkExclusion(work) })
				} else {
					cycle(callerPrefix+strconv.Itoa(number), work)
				}
				h.cycles.Add(1)
			}
		}(clients[caller%len(clients)], fmt.Sprint(prefix, caller, "-"))
	}
	running.Wait()
	for _, client := range clients {
		check(client.close())
	}
	report(h.name, "ended", "")
}

// sleepUntil returns the time from which a call's latency counts. That is due if it has passed, so a stall counts against
// every call that it delays. Otherwise it is the end of the sleep, because a late timer is not the server's latency.
func sleepUntil(ctx context.Context, due time.Time) time.Time {
	if time.Until(due) <= 0 {
		return due
	}
	sleep, cancel := context.WithDeadline(ctx, due)
	defer cancel()
	<-sleep.Done()
	return time.Now()
}

type latencies struct {
	mutex  sync.Mutex
	values []time.Duration
}

func (l *latencies) record(start time.Time) {
	latency := time.Since(start)
	l.mutex.Lock()
	l.values = append(l.values, latency)
	l.mutex.Unlock()
}

// drain returns p50 and p99 in nanoseconds, or zeros if there are no values, and discards the values.
func (l *latencies) drain() (p50, p99 int64) {
	l.mutex.Lock()
	values := l.values
	l.values = nil
	l.mutex.Unlock()
	if len(values) == 0 {
		return 0, 0
	}
	slices.Sort(values)
	return int64(values[len(values)/2]), int64(values[len(values)*99/100])
}

var hotHolders atomic.Int32

// checkExclusion runs the work under the hot lock. It yields, so that a second holder gets to run.
func checkExclusion(work func()) {
	if hotHolders.Add(1) != 1 {
		panic("mutual exclusion is violated: two callers hold the lock")
	}
	work()
	runtime.Gosched()
	hotHolders.Add(-1)
}
