package leasehold

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"runtime"
	"sync/atomic"
	"testing"
	"time"
)

var errWork = errors.New("the work failed")

// noStatus stands for a release without an exit status.
const noStatus = -1

// releaseRecorder is a client whose releases deliver their exit statuses.
type releaseRecorder struct {
	*Locks
	statuses      chan int
	dropsRenewals atomic.Bool
}

func newReleaseRecorder(t *testing.T) *releaseRecorder {
	recorder, handler := &releaseRecorder{statuses: make(chan int, 100)}, fakeHandler(newTestFake(t))
	recorder.Locks = New(Config{Nodes: []string{serve(t, func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		r.Body = io.NopCloser(bytes.NewReader(body))
		var fields struct {
			Token      string
			ExitStatus int `json:"exit_status"`
		}
		fields.ExitStatus = noStatus
		json.Unmarshal(body, &fields)
		if r.URL.Path == "/v1/release" {
			recorder.statuses <- fields.ExitStatus
		}
		if fields.Token == "" || !recorder.dropsRenewals.Load() {
			handler(w, r)
		}
	})}})
	t.Cleanup(func() { recorder.Close() })
	return recorder
}

func (r *releaseRecorder) wantStatus(t *testing.T, want int) {
	t.Helper()
	wantEqual(t, receive(t, "a release", r.statuses), want)
}

func TestCallbackEndingSetsExitStatus(t *testing.T) {
	type work = func(context.Context) error
	errShutdown := errors.New("shutting down")
	wrapped := func(ctx context.Context) error { return fmt.Errorf("querying: %w", ctx.Err()) }
	for name, test := range map[string]struct {
		cancelCause error // if set, the caller cancels with it while the work runs
		work        work
		want        int
	}{
		"nil":                      {nil, func(context.Context) error { return nil }, 0},
		"error":                    {nil, func(context.Context) error { return errWork }, 1},
		"panic":                    {nil, func(context.Context) error { panic("a bug") }, 1},
		"Goexit":                   {nil, func(context.Context) error { runtime.Goexit(); return nil }, 1},
		"another context canceled": {nil, func(context.Context) error { return context.Canceled }, 1},
		"canceled":                 {context.Canceled, wrapped, noStatus},
		"canceled with a cause":    {errShutdown, context.Cause, noStatus},
		"error after a cancel":     {context.Canceled, func(context.Context) error { return errWork }, 1},
		"canceled by a deadline":   {context.DeadlineExceeded, wrapped, 1},
		"enclosing lock lost":      {&LostError{Reason: "forced"}, wrapped, 1},
	} {
		for form, call := range map[string]func(*Locks, context.Context, string, work, ...Option) error{"Do": (*Locks).Do, "Elect": (*Locks).Elect} {
			t.Run(form+"/"+name, func(t *testing.T) {
				recorder, ended := newReleaseRecorder(t), make(chan any)
				ctx, cancel := context.WithCancelCause(testContext(t))
				defer cancel(nil)
				go func() {
					defer func() { ended <- recover() }()
					call(recorder.Locks, ctx, "job", func(ctx context.Context) error {
						if test.cancelCause != nil {
							cancel(test.cancelCause)
						}
						return test.work(ctx)
					})
				}()
				receive(t, "the end of the call", ended)
				recorder.wantStatus(t, test.want)
			})
		}
	}
}

func TestLeaderStoppedByCloseHasNotFailed(t *testing.T) {
	for _, result := range []func(context.Context) error{context.Context.Err, context.Cause} {
		recorder := newReleaseRecorder(t)
		recorder.Elect(testContext(t), "job", func(ctx context.Context) error {
			go recorder.Close()
			<-ctx.Done()
			return result(ctx)
		})
		recorder.wantStatus(t, noStatus)
	}
}

func TestExpiryReportsLossWhileCallbackRuns(t *testing.T) {
	recorder := newReleaseRecorder(t)
	recorder.dropsRenewals.Store(true)
	wantError(t, recorder.Do(testContext(t), "job", func(context.Context) error {
		recorder.wantStatus(t, 76)
		return nil
	}, TTL(2*time.Second)), ErrLost)
}

func TestLossAfterCallbackKeepsItsStatus(t *testing.T) {
	recorder := newReleaseRecorder(t)
	recorder.Do(testContext(t), "job", func(context.Context) error { return errWork }, MaxHold(2*time.Second), AtLeast(time.Hour))
	recorder.wantStatus(t, 1)
}

func TestPlainReleaseAfterLossHasNoStatus(t *testing.T) {
	recorder := newReleaseRecorder(t)
	lock := acquire(t, recorder.Locks, "job", MaxHold(100*time.Millisecond))
	receive(t, "the loss", lock.Context().Done())
	wantError(t, lock.Release(), ErrLost)
	recorder.wantStatus(t, noStatus)
}

func TestOnlyOutermostCallbackSetsExitStatus(t *testing.T) {
	recorder, task := newReleaseRecorder(t), NewReentrant()
	for _, test := range []struct {
		inner, outer error
		want         int
	}{{errWork, nil, 0}, {nil, errWork, 1}} {
		recorder.Do(testContext(t), "job", func(ctx context.Context) error {
			recorder.Do(ctx, "job", func(context.Context) error { return test.inner }, task)
			return test.outer
		}, task)
		recorder.wantStatus(t, test.want)
	}

	outer := acquire(t, recorder.Locks, "job", task)
	wantError(t, recorder.Do(testContext(t), "job", func(context.Context) error { return errWork }, task), errWork)
	must(t, outer.Release())
	recorder.wantStatus(t, noStatus)
}
