package main

import (
	"bufio"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/go-redsync/redsync/v4"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/redis/go-redis/v9"

	"leasehold"
	"leasehold.test/contend"
)

// speed is the Go driver of tests/clients/speed. For each input line "LIBRARY CALLERS SECONDS" it prints "CYCLES ELAPSED_NS P50_NS".
func speed(nodes, redisAddress string) {
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		var library string
		var callers, seconds int
		_, err := fmt.Sscan(lines.Text(), &library, &callers, &seconds)
		contend.Check(err == nil, "invalid line %q: %v", lines.Text(), err)
		duration := time.Duration(seconds) * time.Second
		if library == "redsync" {
			client := redis.NewClient(&redis.Options{Addr: redisAddress, PoolSize: callers})
			rs := redsync.New(goredis.NewPool(client))
			measure(callers, duration, func(name string) error {
				lock := mutex(rs, name, 30*time.Second)
				if err := lock.Lock(); err != nil {
					return err
				}
				_, err := lock.Unlock()
				return err
			})
			client.Close()
		} else {
			locks := leasehold.New(leasehold.Config{Nodes: strings.Split(nodes, ",")})
			measure(callers, duration, func(name string) error {
				lock, err := locks.Acquire(ctx, name)
				if err != nil {
					return err
				}
				return lock.Release()
			})
			locks.Close()
		}
	}
}

func measure(callers int, duration time.Duration, cycle func(name string) error) {
	repeat := func(duration time.Duration) []time.Duration {
		end := time.Now().Add(duration)
		times := make([][]time.Duration, callers)
		var group sync.WaitGroup
		for caller := range callers {
			group.Go(func() {
				name := fmt.Sprint("go-", caller)
				for began := time.Now(); len(times[caller]) == 0 || began.Before(end); began = time.Now() {
					err := cycle(name)
					contend.Check(err == nil, "%v", err)
					times[caller] = append(times[caller], time.Since(began))
				}
			})
		}
		group.Wait()
		return slices.Concat(times...)
	}
	repeat(200 * time.Millisecond) // opens the connections
	began := time.Now()
	times := repeat(duration)
	elapsed := time.Since(began)
	slices.Sort(times)
	fmt.Println(len(times), elapsed.Nanoseconds(), times[len(times)/2].Nanoseconds())
}
