package main

import (
	"math"
	"time"

	"github.com/go-redsync/redsync/v4"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/redis/go-redis/v9"
)

func init() { libraries["redis"] = connectRedis }

func connectRedis(addresses []string, callers int) loadClient {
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
