package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"leasehold"
)

type object = map[string]any

func (h *handle) read(locks *leasehold.Locks, command, subject string) {
	var result any
	var err error
	if command == "list" {
		var infos []leasehold.LockInfo
		infos, err = locks.List(h.ctx, subject)
		result = mapped(infos, func(info leasehold.LockInfo) any { return info.Name })
	} else {
		var info leasehold.LockInfo
		info, err = locks.Get(h.ctx, subject)
		holders := mapped(info.Holders, func(h leasehold.HolderInfo) any {
			return object{
				"owner": h.Owner, "token": fmt.Sprint(h.Token), "mode": h.Mode, "value": h.Value, "metadata": h.Metadata,
				"slot": h.Slot, "slots": slotList(h.Slots()),
			}
		})
		reservations := mapped(info.Reservations, func(r leasehold.Reservation) any {
			return object{"token": fmt.Sprint(r.Token), "slot": r.Slot, "slots": slotList(r.Slots())}
		})
		result = object{"holders": holders, "reservations": reservations, "waiters": info.Waiters, "is_free": info.IsFree()}
	}
	if err != nil {
		h.reportError(err)
	} else {
		report(h.name, "result", string(must(json.Marshal(result))))
	}
}

func mapped[T any](items []T, convert func(T) any) []any {
	converted := []any{}
	for _, item := range items {
		converted = append(converted, convert(item))
	}
	return converted
}

func (h *handle) watch(locks *leasehold.Locks, command, subject string) {
	var err error
	switch command {
	case "watch":
		err = follow(h, locks.Watch, subject, describeEvent)
	case "watch-prefix":
		err = follow(h, locks.WatchPrefix, subject, describeEvent)
	default:
		err = follow(h, locks.WatchLeader, subject, describeLeader)
	}
	if errors.Is(err, context.Canceled) {
		report(h.name, "ended", "")
	} else {
		h.reportError(err)
	}
}

func follow[T any](h *handle, start func(context.Context, string) (*leasehold.Watcher[T], error), subject string, describe func(T) (string, string)) error {
	watcher, err := start(h.ctx, subject)
	if err != nil {
		return err
	}
	report(h.name, "started", "")
	for item := range watcher.C {
		event, text := describe(item)
		report(h.name, event, text)
	}
	return watcher.Err()
}

func describeEvent(event leasehold.Event) (string, string) {
	if event.Type == leasehold.EventGap {
		return "gap", ""
	}
	return "event", fmt.Sprintf("%s %s %d", event.Type, event.Name, event.Token)
}

func describeLeader(leader *leasehold.HolderInfo) (string, string) {
	if leader == nil {
		return "leader", "none"
	}
	return "leader", fmt.Sprintf("%d %s", leader.Token, leader.Value)
}
