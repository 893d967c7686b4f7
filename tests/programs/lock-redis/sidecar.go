package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/dapr/components-contrib/lock"
	lockredis "github.com/dapr/components-contrib/lock/redis"
	"github.com/dapr/components-contrib/metadata"
	"github.com/dapr/kit/logger"

	"leasehold.test/contend"
)

const (
	// daprd uses this for a component without initTimeout.
	initTimeoutDefault = 5 * time.Second
	sidecarWorkers     = 8
)

// runSidecar starts the component as daprd does, and locks new resources until standard input ends. It prints the
// result of each call. No other client uses these resources, so "denied" is always wrong.
func runSidecar(propertiesJSON string) {
	var properties map[string]string
	contend.Check(json.Unmarshal([]byte(propertiesJSON), &properties) == nil, "invalid properties")
	timeout, err := time.ParseDuration(properties["initTimeout"])
	if err != nil {
		timeout = initTimeoutDefault
	}
	starting, cancel := context.WithTimeout(ctx, timeout)
	store := lockredis.NewStandaloneRedisLock(logger.NewLogger("lock-redis"))
	err = store.InitLockStore(starting, lock.Metadata{Base: metadata.Base{Name: "lockstore", Properties: properties}})
	cancel()
	contend.Check(err == nil, "the component does not start: %v", err)

	var stopping atomic.Bool
	var workers sync.WaitGroup
	for range sidecarWorkers {
		workers.Go(func() {
			for !stopping.Load() {
				fmt.Println(lockOnce(store))
			}
		})
	}
	_, _ = io.Copy(io.Discard, os.Stdin)
	stopping.Store(true)
	workers.Wait()
}

func lockOnce(store lock.Store) string {
	name := contend.Fresh("lock||orders||stock")
	response, err := store.TryLock(ctx, &lock.TryLockRequest{ResourceID: name, LockOwner: "worker", ExpiryInSeconds: 60})
	// A lock that this fails to release expires.
	_, _ = store.Unlock(ctx, &lock.UnlockRequest{ResourceID: name, LockOwner: "worker"})
	switch {
	case err != nil:
		time.Sleep(50 * time.Millisecond)
		return "failed"
	case response.Success:
		return "granted"
	default:
		return "denied"
	}
}
