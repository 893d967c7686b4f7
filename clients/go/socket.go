package leasehold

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
)

const (
	// Calls fall back to plain HTTP if the node's first message does not arrive within this time after connecting.
	upgradeFallbackDelay = time.Second
	// Timeout for an upgrade, and also the interval from the start of a failed upgrade to the next attempt.
	upgradeInterval   = 10 * time.Second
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
// writer.go). The fields are guarded by transport.mu.
type socket struct {
	transport *transport
	address   *address
	token     string
	abort     context.CancelFunc // closes the connection

	phase         phase
	isRetired     bool            // accepts no new calls, and closes when the last one finishes
	calls         map[int64]*call // queued and sent calls, by number
	lastAssigned  int64           // highest call number assigned
	responseCount uint64          // number of messages that contained responses
	idleSince     time.Time
	timer         *time.Timer // timeout of the current phase

	writer
}

// openSocket starts connecting to an address that has no socket. The caller must hold t.mu.
func (t *transport) openSocket(a *address) {
	ctx, abort := context.WithCancel(context.Background())
	s := &socket{transport: t, address: a, token: t.token.get(), abort: abort, calls: map[int64]*call{}}
	s.hasWork = sync.NewCond(&t.mu)
	t.sockets[s] = struct{}{}
	a.socket, a.nextUpgradeAt = s, time.Now().Add(upgradeInterval)
	t.refreshAddresses(a.node)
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
		failAll(s.takeCalls(), errInterrupted)
	case s.phase == phaseUpgrading:
		s.fallBack()
	case s.responseCount > 0 && !errors.Is(err, errMalformed):
		failAll(s.takeCalls(), errInterrupted)
	default:
		wasOpen := s.phase == phaseOpen
		t.demote(a, s)
		s.retire()
		for _, c := range s.takeCalls() {
			if wasOpen && c.wait > 0 { // a long poll implies that the node responded on an earlier connection
				failAll([]*call{c}, errInterrupted)
			} else {
				t.failOver(c, err)
			}
		}
	}
	s.close()
}

// readLoop connects, then dispatches responses until the connection ends.
func (s *socket) readLoop(ctx context.Context) error {
	timeout := time.AfterFunc(upgradeInterval, s.abort)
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
		s.enterPhase(phaseUpgrading, upgradeFallbackDelay, s.fallBack)
	}
}

func (s *socket) onOpen(connection io.Writer) {
	s.transport.mu.Lock()
	defer s.transport.mu.Unlock()
	if s.phase == phaseClosed {
		return
	}
	s.enterPhase(phaseOpen, idleTimeout, s.closeIfIdle)
	s.idleSince = time.Now()
	s.address.isPlain = false
	s.address.node.publishProtocol()
	s.startWriter(connection)
}

func (s *socket) dispatch(m *message) {
	t := s.transport
	t.mu.Lock()
	isHealthy := true
	for i := range m.replies {
		r := &m.replies[i]
		r.call = s.calls[r.callNumber]
		delete(s.calls, r.callNumber)
		s.lastConfirmed = max(s.lastConfirmed, r.callNumber)
		if r.call != nil && r.call.hasWaiter {
			s.wokenCount++
		}
		isHealthy = isHealthy && (r.call == nil || r.body.isHealthy(r.status))
	}
	if len(m.replies) > 0 {
		s.responseCount++
		s.checkIdle()
	}
	if isHealthy {
		t.observeLeader(s, m.isLeader)
	} else {
		t.demote(s.address, s)
	}
	t.mu.Unlock()

	s.delayWrites()
	defer s.allowWrites()
	var now time.Duration // read at most once, because reading the clock is a system call
	for i := range m.replies {
		switch r := &m.replies[i]; {
		case r.call == nil:
		case r.status == http.StatusUnauthorized && t.token.reload(s.token):
			t.mu.Lock()
			s.retire()
			t.mu.Unlock()
			r.call.hold.onFailure(r.call, errInterrupted)
		default:
			if now == 0 {
				now = r.call.hold.client.now()
			}
			r.call.hold.onResponse(r.call, r.status, &r.body, now)
		}
	}
	clear(m.replies)
}

// The methods below require transport.mu to be held.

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

func (s *socket) enqueue(c *call) {
	s.lastAssigned++
	c.socket, c.callNumber, c.responseCountAtSend = s, s.lastAssigned, s.responseCount
	s.calls[c.callNumber] = c
	s.queue = append(s.queue, c)
	s.hasRenewal = s.hasRenewal || c.token != 0
}

// takeCalls removes all calls and returns them in the order they were queued.
func (s *socket) takeCalls() []*call {
	calls := make([]*call, 0, len(s.calls))
	for _, c := range s.calls {
		calls = append(calls, c)
	}
	slices.SortFunc(calls, func(a, b *call) int { return cmp.Compare(a.callNumber, b.callNumber) })
	clear(s.calls)
	s.queue = nil
	return calls
}

// fallBack switches the address to plain HTTP and reroutes the socket's calls. The fallback lasts until an upgrade succeeds, possibly
// this socket's own.
func (s *socket) fallBack() {
	if a := s.address; a.socket == nil || a.socket.phase != phaseOpen {
		a.isPlain = true
		a.node.publishProtocol()
	}
	for _, c := range s.takeCalls() {
		s.transport.reroute(c)
	}
	s.checkIdle()
}

func (s *socket) retire() {
	s.isRetired = true
	s.transport.leader.CompareAndSwap(s, nil)
	if a := s.address; a.socket == s {
		a.socket = nil
		a.node.publishProtocol()
	}
	s.checkIdle()
}

// checkIdle records when the socket becomes idle, and closes it if it is retired. It must be called whenever calls are removed.
func (s *socket) checkIdle() {
	if len(s.calls) > 0 {
		return
	}
	s.idleSince = time.Now()
	if s.isRetired {
		s.close()
	}
}

func (s *socket) closeIfIdle() {
	if len(s.calls) > 0 {
		s.timer.Reset(idleTimeout)
	} else if remaining := idleTimeout - time.Since(s.idleSince); remaining > 0 {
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
	s.retire()
	delete(s.transport.sockets, s)
	s.abort()
	s.hasWork.Signal()
}
