package main

import (
	"context"

	"leasehold"
)

func init() { watch = watchEvents }

func watchEvents(locks *leasehold.Locks, name string) {
	events, err := locks.Watch(context.Background(), name)
	if err != nil {
		panic(err)
	}
	go watchLeader(locks, name)
	for event := range events.C {
		if event.Type == leasehold.EventGap {
			report("events", "gap", "")
		} else {
			report("events", "change", "")
		}
	}
}

func watchLeader(locks *leasehold.Locks, name string) {
	leaders, err := locks.WatchLeader(context.Background(), name)
	if err != nil {
		panic(err)
	}
	for leader := range leaders.C {
		if leader != nil {
			report("leaders", "leader", leader.Token)
		}
	}
}
