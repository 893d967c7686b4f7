package main

import (
	"math"
	"time"

	"github.com/go-redsync/redsync/v4"
	driver "github.com/go-redsync/redsync/v4/redis"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/redis/go-redis/v9"
)

func init() { libraries["redis"] = connectRedis }

// With several addresses, redsync runs the Redlock algorithm.
func connectRedis(addresses []string, callers int) loadClient {
	servers, pools := make([]*redis.Client, len(addresses)), make([]driver.Pool, len(addresses))
	for i, address := range addresses {
		servers[i] = redis.NewClient(&redis.Options{Addr: address, PoolSize: callers})
		pools[i] = goredis.NewPool(servers[i])
	}
	locks := redsync.New(pools...)
	return statelessClient(func(name string, work func()) {
		// The TTL of the Leasehold client, and like it no limit on the wait.
		mutex := locks.NewMutex(name, redsync.WithExpiry(30*time.Second), redsync.WithTries(math.MaxInt))
		check(mutex.Lock())
		work()
		must(mutex.Unlock())
	}, func() error {
		for _, server := range servers {
			check(server.Close())
		}
		return nil
	})
}
