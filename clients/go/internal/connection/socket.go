package connection

import (
	"bufio"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"io"
	"net/http"
	"net/http/httptrace"
	"slices"
	"sync"
	"time"

	"leasehold/internal/selection"
)

const (
	closeFrameTimeout = time.Second
	readBufferSize    = 32 << 10
)

type phase int

const (
	phaseDialing   phase = iota // TCP and TLS handshakes
	phaseUpgrading              // waiting for the node's first message
	phaseOpen
	phaseClosed
)

// socket is a WebSocket connection to one address. One goroutine connects, reads and dispatches responses, and a second one writes (see
// writer.go). The fields are guarded by Transport.mu.
type socket struct {
	transport *Transport
	address   *Address
	token     string
	abort     context.CancelFunc // closes the connection

	phase        phase
	isRetired    bool            // accepts no new calls, and closes when the last one finishes
	calls        map[int64]*Call // queued and sent calls, by number
	lastAssigned int64           // highest call number assigned
	hasResponded bool
	wasUsed      bool // false while the socket has only served a search for the leader
	startedAt    time.Duration
	idleSince    time.Time
	timer        *time.Timer // timeout of the current phase

	writer
	monitor
}

// connect opens a socket, unless the address has one or an upgrade has failed recently. The caller must hold t.mu.
func (t *Transport) connect(a *Address) {
	if a.socket != nil || a.ip == "" || t.isClosed || a.isPlain && time.Now().Before(a.nextUpgradeAt) {
		return
	}
	ctx, abort := context.WithCancel(context.Background())
	s := &socket{transport: t, address: a, token: t.token.get(), abort: abort, calls: map[int64]*Call{}, startedAt: t.now()}
	s.hasWork, s.reads = sync.NewCond(&t.mu), map[*context.CancelCauseFunc]struct{}{}
	t.sockets[s] = struct{}{}
	a.socket, a.nextUpgradeAt = s, time.Now().Add(selection.UpgradeRetry)
	t.refreshAddresses(a.Host)
	go s.run(ctx)
}

func (s *socket) run(ctx context.Context) {
	err := s.readLoop(ctx)
	isTokenRejected := errors.Is(err, errUnauthorized) || errors.Is(err, closeError(closeTokenRevoked))
	hasNewToken := isTokenRejected && s.transport.token.reload(s.token)

	t, a := s.transport, s.address
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case s.phase == phaseClosed:
	case hasNewToken:
		a.nextUpgradeAt = time.Time{}
		failAll(s.takeCalls(), ErrInterrupted)
	case s.phase == phaseUpgrading:
		s.fallBack()
	case s.hasResponded && !errors.Is(err, errMalformed):
		failAll(s.takeCalls(), ErrInterrupted)
	default:
		t.onFailure(a, s.startedAt, t.now())
		for _, c := range s.takeCalls() {
			if s.phase == phaseOpen && c.Wait > 0 { // a long poll implies that the node responded on an earlier connection
				failAll([]*Call{c}, ErrInterrupted)
			} else {
				failAll([]*Call{c}, err)
			}
		}
	}
	s.close()
}

// readLoop connects, then dispatches responses until the connection ends.
func (s *socket) readLoop(ctx context.Context) error {
	timeout := time.AfterFunc(selection.UpgradeRetry, s.abort)
	defer timeout.Stop()
	connection, err := s.address.upgrade(httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: s.onConnect}), s.token)
	if err != nil {
		return err
	}
	context.AfterFunc(ctx, func() { closeConnection(connection) })
	frames := frameReader{in: bufio.NewReaderSize(connection, readBufferSize), onPing: s.onPing}
	var m message
	for isFirst := true; ; isFirst = false {
		text, err := frames.next()
		if err == nil {
			err = m.parse(text)
		}
		if err != nil {
			return err
		}
		if isFirst {
			timeout.Stop()
			s.onOpen(connection)
		}
		s.dispatch(&m)
	}
}

func closeConnection(connection io.WriteCloser) {
	defer time.AfterFunc(closeFrameTimeout, func() { connection.Close() }).Stop()
	_, _ = connection.Write(controlFrame(opClose, binary.BigEndian.AppendUint16(nil, closeNormal), rand.Reader))
	connection.Close()
}

func (s *socket) onConnect(httptrace.GotConnInfo) {
	s.transport.mu.Lock()
	defer s.transport.mu.Unlock()
	if s.phase == phaseDialing {
		s.enterPhase(phaseUpgrading, selection.UpgradeFallback, s.fallBack)
	}
}

func (s *socket) onOpen(connection io.Writer) {
	s.transport.mu.Lock()
	defer s.transport.mu.Unlock()
	if s.phase == phaseClosed {
		return
	}
	s.enterPhase(phaseOpen, selection.Idle, s.closeIfIdle)
	s.idleSince = time.Now()
	s.address.isPlain = false
	s.transport.publishRoute()
	s.startWriter(connection)
	now := s.transport.now()
	if s.liveness = selection.NewLiveness(now - s.startedAt); s.needsChecks() {
		s.startChecks(now)
	}
}

func (s *socket) dispatch(m *message) {
	t, now := s.transport, s.transport.now()
	t.mu.Lock()
	roundTrip, hasRelease := selection.Never, false
	for i := range m.replies {
		r := &m.replies[i]
		r.call, s.hasResponded = s.calls[r.callNumber], true
		delete(s.calls, r.callNumber)
		s.lastConfirmed = max(s.lastConfirmed, r.callNumber)
		if r.callNumber == pingNumber {
			roundTrip = min(roundTrip, now-s.pingedAt)
			s.onPingResponse(&r.response, now)
		} else if r.call != nil {
			roundTrip = min(roundTrip, now-r.call.SentAt)
			t.onResponse(r.call, &r.response, now)
			hasRelease = hasRelease || r.call.Path == ReleasePath
			if r.call.HasWaiter {
				s.wokenCount++
			}
		}
	}
	s.liveness.OnMessage(now, max(roundTrip, 0))
	if len(m.replies) > 0 {
		s.checkIdle()
	}
	t.onRole(s, m.isLeader, hasRelease, now)
	t.mu.Unlock()

	s.delayWrites()
	defer s.allowWrites()
	for i := range m.replies {
		switch r := &m.replies[i]; {
		case r.call == nil:
		case r.response.Status == http.StatusUnauthorized && t.token.reload(s.token):
			t.mu.Lock()
			s.retire()
			t.mu.Unlock()
			r.call.Sender.OnFailure(ErrInterrupted)
		default:
			r.call.Sender.OnResponse(&r.response, now)
		}
	}
	clear(m.replies)
}

// The methods below require Transport.mu to be held.

// enterPhase switches to the next phase, and calls onTimeout if the socket is still in that phase after timeout.
func (s *socket) enterPhase(next phase, timeout time.Duration, onTimeout func()) {
	if s.timer != nil {
		s.timer.Stop()
	}
	s.phase = next
	if onTimeout == nil {
		return
	}
	s.timer = time.AfterFunc(timeout, func() {
		s.transport.mu.Lock()
		defer s.transport.mu.Unlock()
		if s.phase == next {
			onTimeout()
		}
	})
}

func (s *socket) enqueue(c *Call) {
	s.lastAssigned++
	c.socket, c.callNumber = s, s.lastAssigned
	s.calls[c.callNumber] = c
	s.queue = append(s.queue, c)
	s.hasRenewal = s.hasRenewal || c.Token != 0
	if s.wasUsed = true; !c.IsQuiet {
		s.startChecks(c.SentAt)
	}
}

// takeCalls removes all calls and returns them in the order they were queued.
func (s *socket) takeCalls() []*Call {
	calls := make([]*Call, 0, len(s.calls))
	for _, c := range s.calls {
		calls = append(calls, c)
	}
	slices.SortFunc(calls, func(a, b *Call) int { return cmp.Compare(a.callNumber, b.callNumber) })
	clear(s.calls)
	s.queue = nil
	return calls
}

// usePlainHTTP switches the address to plain HTTP until an upgrade succeeds, possibly this socket's own.
func (s *socket) usePlainHTTP() {
	if a := s.address; a.socket == nil || a.socket.phase != phaseOpen {
		a.isPlain = true
		s.transport.publishRoute()
	}
}

// fallBack reroutes the calls that were waiting for the upgrade.
func (s *socket) fallBack() {
	s.usePlainHTTP()
	for _, c := range s.takeCalls() {
		s.transport.reroute(c)
	}
	s.checkIdle()
}

func (s *socket) retire() {
	s.isRetired = true
	if a := s.address; a.socket == s {
		a.socket = nil
		s.transport.publishRoute()
	}
	s.checkIdle()
}

// checkIdle records when the socket becomes idle, and closes it if it is retired. It must be called whenever calls are removed.
func (s *socket) checkIdle() {
	if s.isBusy() {
		return
	}
	s.idleSince = time.Now()
	if s.isRetired {
		s.close()
	}
}

func (s *socket) closeIfIdle() {
	if s.isBusy() {
		s.timer.Reset(selection.Idle)
	} else if remaining := selection.Idle - time.Since(s.idleSince); remaining > 0 {
		s.timer.Reset(remaining)
	} else {
		s.close()
	}
}

func (s *socket) close() {
	if s.phase == phaseClosed {
		return
	}
	s.enterPhase(phaseClosed, 0, nil)
	if s.checkTimer != nil {
		s.checkTimer.Stop()
	}
	s.retire()
	delete(s.transport.sockets, s)
	s.abort()
	s.hasWork.Signal()
}
