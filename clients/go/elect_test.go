package leasehold

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"sync/atomic"
	"testing"
)

func TestElectCampaignsAgainOnlyAfterLoss(t *testing.T) {
	fake := newTestFake(t)
	locks, terms := fake.Client(Config{}), 0
	// ErrUnavailable from the callback concerns a different lock, so Elect must return it instead of retrying.
	leadErr := fmt.Errorf("another lock: %w", ErrUnavailable)
	err := locks.Elect(testContext(t), "scheduler", func(context.Context) error {
		if terms++; terms < 3 {
			fake.Lose("scheduler")
		}
		return leadErr
	})
	wantEqual(t, []any{err, terms, get(t, locks, "scheduler").IsFree()}, []any{leadErr, 3, true})
}

func TestElectKeepsCampaigningThroughOutage(t *testing.T) {
	var log output
	var isUp atomic.Bool
	fake, result := newTestFake(t), make(chan error)
	locks := New(Config{Logger: slog.New(slog.NewTextHandler(&log, nil)), Nodes: []string{serve(t, func(w http.ResponseWriter, r *http.Request) {
		if isUp.Load() {
			fakeHandler(fake)(w, r)
		}
	})}})
	defer locks.Close()
	go func() {
		result <- locks.Elect(testContext(t), "scheduler", func(context.Context) error { return nil }, MaxWait(1))
	}()
	log.waitFor(t, "cannot campaign")
	isUp.Store(true)
	must(t, receive(t, "the result", result))
}

func TestElectReturnsWhenContextIsCanceled(t *testing.T) {
	fake, result := newTestFake(t), make(chan error)
	locks := fake.Client(Config{})
	fake.MakeBusy("scheduler")
	ctx, cancel := context.WithCancel(testContext(t))
	go func() { result <- locks.Elect(ctx, "scheduler", nil) }()
	waitForLock(t, locks, "scheduler", func(info LockInfo) bool { return info.Waiters == 1 })
	cancel()
	wantError(t, receive(t, "the result", result), context.Canceled)
}

func TestElectResignsWhenCallbackPanics(t *testing.T) {
	locks := newTestFake(t).Client(Config{})
	defer func() { wantEqual(t, []any{recover(), get(t, locks, "scheduler").IsFree()}, []any{"a bug", true}) }()
	locks.Elect(testContext(t), "scheduler", func(context.Context) error { panic("a bug") })
}

func TestElectStopsWhenItsWaitIsCancelled(t *testing.T) {
	for status, body := range map[int]string{
		http.StatusConflict: `{"reason":"WAIT_CANCELLED","message":"the wait for scheduler was cancelled"}`,
		http.StatusOK:       `{"state":"lost","reason":"released"}`,
	} {
		locks := New(Config{Nodes: []string{serve(t, func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(status)
			fmt.Fprint(w, body)
		})}})
		defer locks.Close()
		err := locks.Elect(testContext(t), "scheduler", func(context.Context) error { return nil })
		if rejected, ok := errors.AsType[*RejectedError](err); !ok || rejected.Reason != "WAIT_CANCELLED" {
			t.Errorf("after %s: got %v", body, err)
		}
	}
}
