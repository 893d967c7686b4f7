package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/bsm/redislock"
	"github.com/redis/go-redis/v9"
)

const (
	cycleWorkers = 4
	cyclePause   = 30 * time.Millisecond
)

// runCycles acquires and releases unused locks until standard input ends. Each cycle prints "ok" or its error.
func runCycles() {
	client := connected()[0]
	for worker := 0; worker < cycleWorkers; worker++ {
		go func(worker int) {
			for number := 0; ; number++ {
				fmt.Println(cycle(client, fmt.Sprintf("go-%d-%d", worker, number)))
				time.Sleep(cyclePause)
			}
		}(worker)
	}
	_, _ = io.Copy(io.Discard, os.Stdin)
}

func cycle(client *redis.Client, name string) string {
	lock, err := redislock.Obtain(context.Background(), client, name, 30*time.Second, nil)
	if err == nil {
		err = lock.Release(context.Background())
	}
	if err != nil {
		return err.Error()
	}
	return "ok"
}
