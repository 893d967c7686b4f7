package main

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"leasehold"
)

// A holdFunc connects a new client, waits for a lock, calls held, and returns when the lock is lost. An error means that the
// lock was never acquired.
type holdFunc func(addresses []string, name string, ttl time.Duration, held func()) error

// Plug-ins add their libraries in init.
var holders = map[string]holdFunc{"leasehold": holdLeasehold}

func holdLeasehold(addresses []string, name string, ttl time.Duration, held func()) error {
	config := leasehold.FromEnv()
	config.Nodes, config.TTL = addresses, ttl
	lock, err := leasehold.New(config).Acquire(context.Background(), name)
	if err != nil {
		return err
	}
	held()
	<-lock.Context().Done()
	return nil
}

// fleet starts clients at even intervals. Each holds a lock, or waits for it, until the process exits.
func (h *handle) fleet(words []string) {
	hold, addresses, prefix := holders[words[0]], strings.Split(words[1], ","), words[6]
	clients, perLock := must(strconv.Atoi(words[2])), must(strconv.Atoi(words[3]))
	ttl, ramp := milliseconds(words[4]), milliseconds(words[5])
	for i := range clients {
		time.AfterFunc(ramp*time.Duration(i)/time.Duration(clients), func() {
			if err := hold(addresses, fmt.Sprint(prefix, i/perLock), ttl, func() { report(h.name, "held", "") }); err != nil {
				report(h.name, "error", err)
			} else {
				report(h.name, "lost", "")
			}
		})
	}
}
