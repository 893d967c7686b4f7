package main

import (
	"context"
	"log"
	"math"
	"time"

	"github.com/go-redsync/redsync/v4"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/redis/go-redis/v9"

	"leasehold"
)

// A cycleFunc acquires a lock, calls work, and releases the lock. It exits the process on an error.
type cycleFunc func(name string, work func())

// A client stands for one application process, whose callers share its connections.
type client struct {
	newCaller func() (cycle cycleFunc, close func())
	close     func() error
}

var libraries = map[string]func(addresses []string, callers int) client{
	"leasehold": func(addresses []string, _ int) client {
		return connectLeasehold(addresses, func(lock *leasehold.Lock) { check(lock.Release()) })
	},
	"background": func(addresses []string, _ int) client {
		return connectLeasehold(addresses, releaseInBackground)
	},
	"redis": connectRedis,
}

// statelessClient returns a client whose callers need no state of their own.
func statelessClient(cycle cycleFunc, close func() error) client {
	return client{func() (cycleFunc, func()) { return cycle, func() {} }, close}
}

func connectLeasehold(addresses []string, release func(*leasehold.Lock)) client {
	locks := leasehold.New(leasehold.Config{Nodes: addresses})
	return statelessClient(func(name string, work func()) {
		lock := must(locks.Acquire(context.Background(), name))
		work()
		release(lock)
	}, locks.Close)
}

// releaseInBackground looks the method up at run time, so that the driver also compiles with older clients.
func releaseInBackground(lock *leasehold.Lock) {
	releaser, ok := any(lock).(interface{ ReleaseInBackground() })
	if !ok {
		log.Fatal("the Go client of this checkout has no ReleaseInBackground (set --systems to measure without it)")
	}
	releaser.ReleaseInBackground()
}

func connectRedis(addresses []string, callers int) client {
	connections := redis.NewClient(&redis.Options{Addr: addresses[0], PoolSize: callers})
	locks := redsync.New(goredis.NewPool(connections))
	return statelessClient(func(name string, work func()) {
		// The TTL of the Leasehold client, and like it no limit on the wait.
		mutex := locks.NewMutex(name, redsync.WithExpiry(30*time.Second), redsync.WithTries(math.MaxInt))
		check(mutex.Lock())
		work()
		must(mutex.Unlock())
	}, connections.Close)
}
