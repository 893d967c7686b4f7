package connection

import (
	"context"
	"errors"
	"net/http"
	"time"

	"leasehold/internal/selection"
)

// pingCall is the element of a message that pings a node. The numbers of other calls start at 1.
const pingCall, pingNumber = `{"n":0,"call":"ping"}`, 0

var errSilent = errors.New("the node stopped responding")

// pingError is the response of a node that is running, but cannot serve requests.
type pingError selection.Error

func (e pingError) Error() string { return selection.Error(e).String() }

// monitor checks a socket's liveness while calls or reads depend on it.
type monitor struct {
	liveness   selection.Liveness
	checkTimer *time.Timer
	pingedAt   time.Duration
	// Reads use plain HTTP, which reveals a hung node or a lost quorum only as a timeout.
	reads map[*context.CancelCauseFunc]struct{}
}

// The methods below require Transport.mu to be held, unless they lock it.

// guardRead makes the failure of the address's socket cancel a read, until the returned function is called.
func (t *Transport) guardRead(a *Address, cancel context.CancelCauseFunc) (stop func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.connect(a)
	s := a.socket
	if s == nil {
		return func() {}
	}
	s.reads[&cancel], s.wasUsed = struct{}{}, true
	s.startChecks(t.now())
	return func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		delete(s.reads, &cancel)
		s.checkIdle()
	}
}

func (s *socket) isBusy() bool { return len(s.calls)+len(s.reads) > 0 }

func (s *socket) needsChecks() bool {
	for _, c := range s.calls {
		if !c.IsQuiet {
			return true
		}
	}
	return len(s.reads) > 0
}

func (s *socket) startChecks(now time.Duration) {
	if s.phase != phaseOpen || !s.liveness.OnBusy(now) {
		return
	}
	if delay := s.liveness.DueAt() - now; s.checkTimer == nil {
		s.checkTimer = time.AfterFunc(delay, s.checkLiveness)
	} else {
		s.checkTimer.Reset(delay)
	}
}

func (s *socket) checkLiveness() {
	t := s.transport
	t.mu.Lock()
	defer t.mu.Unlock()
	if s.phase != phaseOpen {
		return
	}
	now := t.now()
	switch s.liveness.Check(now, s.needsChecks()) {
	case selection.Ping:
		s.pingedAt, s.hasPing = now, true
		s.notifyWriter()
	case selection.Dead:
		t.onTimeout(s.address, s.pingedAt, now)
		s.fail(errSilent)
	}
	if dueAt := s.liveness.DueAt(); dueAt != selection.Never {
		s.checkTimer.Reset(dueAt - now)
	}
}

// onPingResponse fails the socket if its node cannot serve requests.
func (s *socket) onPingResponse(response *Response, now time.Duration) {
	if response.Status == http.StatusServiceUnavailable {
		s.transport.onFailure(s.address, s.pingedAt, now)
		s.fail(pingError(response.Error()))
	}
}

// fail closes the socket, and makes everything that depends on it retry now.
func (s *socket) fail(err error) {
	failAll(s.takeCalls(), err)
	for cancel := range s.reads {
		(*cancel)(err)
	}
	s.close()
}
