package main

import (
	"context"
	"fmt"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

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
	var isStopping atomic.Bool
	context.AfterFunc(h.ctx, func() { isStopping.Store(true) })
	var running sync.WaitGroup
	running.Add(callers)
	for caller := 0; caller < callers; caller++ {
		go func(client loadClient, callerPrefix string) {
			defer running.Done()
			cycle, closeCaller := client.newCaller()
			defer closeCaller()
			for number := 0; !isStopping.Load(); number++ {
				if isHot {
					cycle(prefix, checkExclusion)
				} else {
					cycle(callerPrefix+strconv.Itoa(number), func() {})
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

var hotHolders atomic.Int32

// checkExclusion runs while the hot lock is held. It yields, so that a second holder gets to run.
func checkExclusion() {
	if hotHolders.Add(1) != 1 {
		panic("mutual exclusion is violated: two callers hold the lock")
	}
	runtime.Gosched()
	hotHolders.Add(-1)
}
