package main

import (
	"context"
	"os"
	"os/signal"
	"sync"
	"syscall"
	"time"

	"leasehold"
)

const (
	leaderTTL    = 10 * time.Minute
	pollInterval = 20 * time.Millisecond
)

var orderly shutdown

// shutdown ends the driver as a service would end.
type shutdown struct {
	locks *leasehold.Locks // nil until the command "orderly"
	work  sync.WaitGroup   // the workers and the leaders

	mu    sync.Mutex // held from the start of the shutdown until the process ends
	hooks []func()
}

func (s *shutdown) enable(locks *leasehold.Locks) {
	if s.locks == nil {
		s.locks = locks
		signals := make(chan os.Signal, 1)
		signal.Notify(signals, syscall.SIGTERM)
		go func() {
			<-signals
			s.exit()
		}()
	}
	report("orderly", "done", "")
}

func (s *shutdown) exit() {
	s.mu.Lock()
	if s.locks != nil {
		_ = s.locks.Close() // Close prints its error
		report("orderly", "waiting", "")
		s.work.Wait()
		for _, hook := range s.hooks {
			hook()
		}
	}
	os.Exit(0)
}

func (s *shutdown) addHook(hook func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.hooks = append(s.hooks, hook)
}

func (h *handle) lead(locks *leasehold.Locks, name string, hasHook bool) {
	if hasHook {
		orderly.addHook(func() {
			_, err := locks.Acquire(h.ctx, name)
			report(h.name, "hook-ended", err)
		})
	}
	orderly.work.Go(func() {
		err := locks.Do(h.ctx, name, func(ctx context.Context) error {
			h.reportHeld(leasehold.FromContext(ctx))
			<-ctx.Done()
			report(h.name, "stopped", h.lock.Token())
			return nil
		}, leasehold.TTL(leaderTTL))
		if err != nil && !hasHook {
			h.reportError(err)
		}
	})
}

func (h *handle) spawn(locks *leasehold.Locks, name string, ttl time.Duration, file string) {
	lock := must(locks.Acquire(h.ctx, name, leasehold.TTL(ttl)))
	if file != "-" {
		h.startWorker(file)
	}
	h.reportHeld(lock)
}

// delegate waits for its worker, as the README advises. Nothing can interrupt a callback in Go.
func (h *handle) delegate(locks *leasehold.Locks, name string, ttl time.Duration, file string) {
	check(locks.Do(h.ctx, name, func(ctx context.Context) error {
		done := h.startWorker(file)
		h.reportHeld(leasehold.FromContext(ctx))
		<-done
		return nil
	}, leasehold.TTL(ttl)))
}

func (h *handle) startWorker(file string) <-chan struct{} {
	done := make(chan struct{})
	orderly.work.Go(func() {
		defer close(done)
		for _, err := os.Stat(file); err != nil; _, err = os.Stat(file) {
			time.Sleep(pollInterval)
		}
		report(h.name, "worked", "")
	})
	return done
}
