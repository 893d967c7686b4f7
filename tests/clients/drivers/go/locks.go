package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"leasehold"
)

var errThrown = errors.New("the work failed")

func parseRequest(c *client, words []string) (name string, options []leasehold.Option) {
	for i, lock := range strings.Split(words[0], ",") {
		word, mode, _ := strings.Cut(lock, ":")
		var modes []leasehold.Mode
		var permits, limit int
		if mode == "shared" {
			modes = append(modes, leasehold.Shared())
		} else if _, err := fmt.Sscanf(mode, "%d/%d", &permits, &limit); err == nil {
			modes = append(modes, leasehold.Permits(permits, limit))
		}
		if i > 0 {
			options = append(options, leasehold.And(decode(word), modes...))
		} else if name = decode(word); modes != nil {
			options = append(options, modes[0])
		}
	}
	if words[1] != "0" {
		options = append(options, leasehold.TTL(milliseconds(words[1])))
	}
	if words[2] == "longest" {
		options = append(options, leasehold.MaxWait(math.MaxInt64))
	} else if words[2] != "forever" {
		options = append(options, leasehold.MaxWait(milliseconds(words[2])))
	}
	durations := map[string]func(time.Duration) leasehold.Option{
		"min_hold": leasehold.MinHold, "max_hold": leasehold.MaxHold, "at_least": leasehold.AtLeast, "lock_delay": leasehold.LockDelay,
	}
	texts := map[string]func(string) leasehold.Option{"value": leasehold.Value, "metadata": leasehold.Metadata, "task": c.task}
	for _, word := range words[3:] {
		if key, value, _ := strings.Cut(word, "="); durations[key] != nil {
			options = append(options, durations[key](milliseconds(value)))
		} else if key == "priority" {
			options = append(options, leasehold.Priority(must(strconv.Atoi(value))))
		} else {
			options = append(options, texts[key](decode(value)))
		}
	}
	return name, options
}

func (c *client) task(name string) leasehold.Option {
	if c.tasks[name] == nil {
		c.tasks[name] = leasehold.NewReentrant()
	}
	return c.tasks[name]
}

func milliseconds(text string) time.Duration { return must(time.ParseDuration(text + "ms")) }

func (h *handle) acquire(locks *leasehold.Locks, name string, options []leasehold.Option) {
	if lock, err := locks.Acquire(h.ctx, name, options...); err != nil {
		h.reportError(err)
	} else {
		h.reportHeld(lock)
		h.reportLoss()
	}
}

func (h *handle) run(locks *leasehold.Locks, name string, options []leasehold.Option) {
	err := locks.Do(h.ctx, name, func(ctx context.Context) error {
		h.reportHeld(leasehold.FromContext(ctx))
		stop := context.AfterFunc(ctx, func() {
			if !h.reportLoss() {
				report(h.name, "stopping", "")
			}
		})
		defer stop()
		return map[string]error{"throw": errThrown}[<-h.finish]
	}, options...)
	switch {
	case h.lock == nil:
		h.reportError(err)
	case errors.Is(err, errThrown):
		report(h.name, "done", "threw")
	default:
		report(h.name, "done", result(err))
	}
}

func (h *handle) reportHeld(lock *leasehold.Lock) {
	h.lock = lock
	report(h.name, "held", fmt.Sprint(append([]any{lock.Token()}, slotList(lock.Slots())...)...))
}

func slotList(slots []int) []any {
	return mapped(slots, func(slot int) any { return slot })
}

func (h *handle) reportLoss() (isLost bool) {
	<-h.lock.Context().Done()
	cause := context.Cause(h.lock.Context())
	if isLost = errors.Is(cause, leasehold.ErrLost); isLost {
		report(h.name, "lost", cause)
	}
	return isLost
}

func (h *handle) release() { report(h.name, "released", result(h.lock.Release())) }

func result(err error) string {
	switch {
	case err == nil:
		return "ok"
	case errors.Is(err, leasehold.ErrLost):
		return "lost"
	}
	return "unconfirmed"
}
