package leasehold

import (
	"math"
	"net/http"
	"slices"
	"time"
)

// state is a hold's lifecycle state. All states except stateWaiting and stateHeld are final.
type state int

const (
	stateWaiting state = iota
	stateHeld
	stateLost
	stateRefused
	stateFailed
	stateReleased
)

const (
	holdPath    = "/v1/hold"
	releasePath = "/v1/release"

	// never is later than any clock reading.
	never = time.Duration(math.MaxInt64)

	// A long poll lasts TTL/longPollWaitDivisor, at most longPollWaitMax.
	longPollWaitDivisor, longPollWaitMax = 6, 10 * time.Second
	// A response is overdue TTL/responseTimeoutDivisor (at most responseTimeoutMax) after the long poll should have ended.
	responseTimeoutDivisor, responseTimeoutMax = 12, 2500 * time.Millisecond
	// Upper bound on the delay before a renewal. The delay lets a briefly held lock avoid renewals altogether.
	renewalDelayMax = time.Second
	retryDelayMin   = 50 * time.Millisecond
	// A waiting hold fails once no node has responded for this long.
	unreachableTimeout = 10 * time.Second
	// A try-lock fails if no node responds within this time, which is long enough to skip one unresponsive node.
	tryLockTimeout = 3 * time.Second
	inFlightMax    = 4
)

// severity ranks failures by how informative they are, from least to most.
type severity int

const (
	noConnection severity = iota
	noResponse
	badResponse
)

type failure struct {
	node     int
	message  string
	severity severity
}

// stateMachine decides which requests a hold sends, from the first attempt until the release is confirmed. It has no sockets, goroutines
// or clocks: the caller passes in the time and the responses. The rules, which all clients share, are specified in
// tests/vectors/README.md.
type stateMachine struct {
	id        string
	params    []byte // JSON fields common to all hold requests
	nodeCount int
	ttl       time.Duration
	mayQueue  bool // false for a try-lock

	state         state
	reason        string   // why the hold reached a final state
	response      response // the last response that reported a queue position or a final state
	tokens        []int64
	slots         map[string]int
	hasMinHold    bool          // the grant echoed a minimum hold
	localDeadline time.Duration // the locks are held until this time unless renewed
	startedAt     time.Duration // when the first request was sent
	isDone        bool          // no more requests will be sent
	// The most informative failure since the last successful response.
	worstFailure failure

	addressCount int  // total number of IP addresses across all nodes
	mayStart     bool // if false, the first request is postponed until waitDeadline
	mayLongPoll  bool // whether requests may long-poll; over plain HTTP, that occupies a connection

	inFlight      []*request // requests whose responses are still accepted, oldest first
	current       *request   // the newest request, until it completes or is overdue
	lastCompleted *request   // the newest request, if it succeeded; determines when the next one is due
	sendAt        time.Duration

	node             int
	isNodeResponsive bool // the node has responded, so long polls may be sent to it
	failureCount     int
	waitDeadline     time.Duration
	unreachableAt    time.Duration

	requestCount, holdAttempts int
	isReleasing                bool
	isReleaseSent              bool
	isReleaseConfirmed         bool
	leaseEndsAt                time.Duration // the time by which any grant to this hold has expired
}

// newStateMachine returns the state machine for a new hold that stops waiting at waitDeadline.
func newStateMachine(id string, params []byte, ttl time.Duration, nodeCount int, mayQueue bool, now, waitDeadline time.Duration) stateMachine {
	return stateMachine{
		id: id, params: params, nodeCount: nodeCount, addressCount: nodeCount, mayQueue: mayQueue, ttl: ttl.Truncate(time.Millisecond),
		mayStart: true, mayLongPoll: true,
		sendAt: now, startedAt: now, leaseEndsAt: now, waitDeadline: waitDeadline, unreachableAt: never,
	}
}

// nextRequest returns a request to send now, or nil if none is due. Call it until it returns nil.
func (m *stateMachine) nextRequest(now time.Duration) *request {
	if m.current != nil && now >= m.current.overdueAt {
		m.recordFailure(m.current, "request timed out", noResponse)
		m.failOver(m.current, now)
	}
	m.checkDeadlines(now)
	if m.isDone || m.current != nil || now < m.dueAt() {
		return nil
	}
	return m.startRequest(now)
}

// wakeAt returns when nextRequest must be called again if no response arrives first.
func (m *stateMachine) wakeAt() time.Duration {
	earliest := m.dueAt()
	if m.current != nil {
		earliest = m.current.overdueAt
	}
	switch {
	case m.state == stateHeld:
		return min(earliest, m.localDeadline)
	case m.state == stateWaiting:
		return min(earliest, m.giveUpAt(), m.unreachableAt)
	case m.isReleaseSent && m.current == nil:
		return min(earliest, m.leaseEndsAt)
	}
	return earliest
}

// dueAt returns when the next request is due.
func (m *stateMachine) dueAt() time.Duration {
	switch {
	case m.lastCompleted == nil && m.mayStart:
		return m.sendAt
	case m.lastCompleted == nil:
		return m.waitDeadline
	case !m.mayLongPoll:
		return m.lastCompleted.sentAt + m.longPollWait()
	case m.state == stateHeld:
		return m.lastCompleted.sentAt + min(m.ttl/responseTimeoutDivisor, renewalDelayMax)
	case m.lastCompleted.wait > 0:
		return m.lastCompleted.sentAt + retryDelayMin // avoid a busy loop if the node responded without waiting
	}
	return m.lastCompleted.sentAt
}

// giveUpAt returns when the hold stops waiting. waitDeadline only limits the time in the queue: until a node responds, the hold gets at
// least as long as a try-lock, unless every address has already failed.
func (m *stateMachine) giveUpAt() time.Duration {
	switch {
	case m.requestCount == 0:
		return never
	case m.isQueued(), m.failureCount >= m.addressCount && len(m.inFlight) == 0:
		return m.waitDeadline
	}
	return max(m.waitDeadline, m.startedAt+tryLockTimeout)
}

func (m *stateMachine) isQueued() bool {
	return m.state == stateWaiting && m.response.State == "waiting"
}

func (m *stateMachine) longPollWait() time.Duration {
	return min(m.ttl/longPollWaitDivisor, longPollWaitMax)
}

func (m *stateMachine) responseTimeout() time.Duration {
	return min(m.ttl/responseTimeoutDivisor, responseTimeoutMax)
}

// checkDeadlines applies the state transitions caused by deadlines that have passed.
func (m *stateMachine) checkDeadlines(now time.Duration) {
	switch m.state {
	case stateHeld:
		if now >= m.localDeadline {
			m.terminate(stateLost, "expired", now, true)
		}
	case stateWaiting:
		if now >= m.waitDeadline && m.isQueued() && m.failureCount == 0 {
			m.terminate(stateRefused, "timeout", now, true)
		} else if now >= min(m.giveUpAt(), m.unreachableAt) {
			m.terminate(stateFailed, "unreachable", now, true)
		}
	default:
		// Always send at least one release: lease time does not advance during a cluster outage, so the locks may still be held.
		if now >= m.leaseEndsAt && m.isReleaseSent && m.current == nil {
			m.finish()
		}
	}
}

// release releases the locks or cancels the wait for them.
func (m *stateMachine) release(now time.Duration) {
	m.checkDeadlines(now)
	if m.state == stateWaiting || m.state == stateHeld {
		m.terminate(stateReleased, "released", now, true)
	}
}

// onResponse handles the response to the request with the given number.
func (m *stateMachine) onResponse(number, status int, resp response, now time.Duration) {
	m.checkDeadlines(now)
	r := m.findInFlight(number)
	if r == nil {
		return
	}
	isAccepted := false
	switch {
	case status == http.StatusOK && r.path == releasePath:
		isAccepted = m.onReleaseResponse(resp)
	case status == http.StatusOK:
		isAccepted = m.onHoldResponse(r, resp, now)
	case isFinalStatus(status) && resp.Reason != "" && r == m.current && m.state != stateHeld:
		m.onRejection(resp, now)
		return
	}
	if !isAccepted {
		m.onFailure(number, resp.describeFailure(status), badResponse, now)
	}
}

// onFailure records that a request failed or got an unusable response. If it was the current request, the hold fails over.
func (m *stateMachine) onFailure(number int, message string, severity severity, now time.Duration) {
	r := m.findInFlight(number)
	if r == nil {
		return
	}
	m.inFlight = slices.DeleteFunc(m.inFlight, func(other *request) bool { return other == r })
	m.recordFailure(r, message, severity)
	if r == m.current {
		m.failOver(r, now)
	}
}

// onInterrupted handles a dropped connection by retrying on the same node, without counting a failure.
func (m *stateMachine) onInterrupted(r *request, now time.Duration) {
	m.inFlight = slices.DeleteFunc(m.inFlight, func(other *request) bool { return other == r })
	if r != m.current {
		return
	}
	m.current, m.lastCompleted, m.isNodeResponsive, m.sendAt = nil, nil, false, now
	if r.wait > 0 { // avoid a busy loop if a proxy drops every long poll immediately
		m.sendAt = max(now, r.sentAt+retryDelayMin)
	}
}

// isInFlight reports whether a response to r would still be accepted.
func (m *stateMachine) isInFlight(r *request) bool {
	return slices.Contains(m.inFlight, r)
}

func (m *stateMachine) findInFlight(number int) *request {
	index := slices.IndexFunc(m.inFlight, func(r *request) bool { return r.number == number })
	if index < 0 {
		return nil
	}
	return m.inFlight[index]
}

func (m *stateMachine) startRequest(now time.Duration) *request {
	m.requestCount++
	if m.requestCount == 1 {
		m.startedAt, m.mayStart = now, true
	}
	r := &request{number: m.requestCount, node: m.node, path: releasePath, id: m.id, sentAt: now}
	if m.isReleasing {
		m.isReleaseSent = true
	} else {
		m.holdAttempts++
		m.leaseEndsAt = now + m.ttl
		r.path, r.params, r.attempt = holdPath, m.params, m.holdAttempts
		r.wait, r.hasWait = m.nextWait(), m.mayQueue || m.tokens != nil
		if m.tokens != nil {
			r.token = m.tokens[0]
		}
	}
	r.overdueAt = now + r.wait + m.responseTimeout()
	m.current = r
	m.inFlight = append(m.inFlight, r)
	if limit := m.inFlightLimit(); len(m.inFlight) > limit {
		m.inFlight = slices.Clone(m.inFlight[len(m.inFlight)-limit:])
	}
	return r
}

// nextWait returns the long-poll duration for the next request. It is 0 until the node has responded, so that an unresponsive node is
// detected quickly.
func (m *stateMachine) nextWait() time.Duration {
	if m.isNodeResponsive && m.mayLongPoll && (m.mayQueue || m.tokens != nil) {
		return m.longPollWait().Truncate(time.Millisecond)
	}
	return 0
}

func (m *stateMachine) inFlightLimit() int {
	if m.mayLongPoll {
		return inFlightMax
	}
	return 1
}

// onHoldResponse handles a 200 response to a hold request. It returns false if the response is unusable.
func (m *stateMachine) onHoldResponse(r *request, resp response, now time.Duration) bool {
	switch {
	case resp.State == "held":
		return m.onGrant(r, resp, now)
	case resp.State == "waiting":
		if m.state == stateWaiting {
			m.response = resp
		}
		m.recordSuccess(r)
	case resp.State == "lost":
		m.response = resp
		m.terminate(stateLost, valueOr(resp.Reason, "unknown"), now, false)
	case resp.State == "refused" && m.state == stateWaiting:
		m.response = resp
		m.terminate(stateRefused, valueOr(resp.Reason, "held"), now, m.holdAttempts > 1)
	default:
		return false
	}
	return true
}

func (m *stateMachine) onGrant(r *request, resp response, now time.Duration) bool {
	tokens := resp.tokens
	if !(resp.TTL > 0) || len(tokens) == 0 {
		return false
	}
	// Cap at the requested TTL, which leaseEndsAt relies on.
	localDeadline := r.sentAt + time.Duration(min(resp.TTL, float64(m.ttl.Milliseconds()))*float64(time.Millisecond))
	if m.state == stateWaiting && localDeadline <= now {
		return false // the grant expired before the response arrived
	}
	if m.state == stateHeld && !slices.Equal(tokens, m.tokens) {
		m.terminate(stateLost, "unknown", now, true) // different tokens mean a different grant
		return true
	}
	if m.state == stateWaiting {
		m.slots, m.hasMinHold = resp.slots, resp.MinHold > 0
	}
	m.state, m.tokens, m.localDeadline = stateHeld, tokens, max(m.localDeadline, localDeadline)
	m.recordSuccess(r)
	return true
}

func (m *stateMachine) onReleaseResponse(resp response) bool {
	if resp.Released == nil {
		return false
	}
	if m.state == stateReleased && m.tokens != nil && !*resp.Released && resp.Reason != "" {
		m.state, m.reason, m.response = stateLost, resp.Reason, resp
	}
	m.isReleaseConfirmed = true
	m.finish()
	return true
}

// onRejection handles an error that every node would return.
func (m *stateMachine) onRejection(resp response, now time.Duration) {
	if m.isReleasing {
		m.finish()
		return
	}
	m.response = resp
	m.terminate(stateFailed, resp.Reason, now, m.holdAttempts > 1)
}

// recordSuccess records that r's node is responsive, and drops r and all earlier requests, whose responses would be stale.
func (m *stateMachine) recordSuccess(r *request) {
	m.inFlight = slices.DeleteFunc(m.inFlight, func(other *request) bool { return other.number <= r.number })
	m.node, m.isNodeResponsive = r.node, true
	m.failureCount, m.unreachableAt, m.worstFailure = 0, never, failure{}
	if r == m.current {
		m.current, m.lastCompleted = nil, r
	}
}

func (m *stateMachine) recordFailure(r *request, message string, severity severity) {
	if r.path == holdPath && severity >= m.worstFailure.severity {
		m.worstFailure = failure{r.node, message, severity}
	}
}

// failOver moves on to the next node. After each full round of nodes, it backs off exponentially.
func (m *stateMachine) failOver(r *request, now time.Duration) {
	m.current, m.lastCompleted, m.isNodeResponsive = nil, nil, false
	if m.node == r.node { // otherwise a late response has already switched nodes
		m.node = (r.node + 1) % m.nodeCount
	}
	m.failureCount++
	m.unreachableAt = min(m.unreachableAt, now+unreachableTimeout)
	m.sendAt = now
	if m.failureCount%m.nodeCount == 0 {
		rounds := min(m.failureCount/m.nodeCount-1, 10)
		m.sendAt += min(retryDelayMin<<rounds, m.responseTimeout())
	}
}

// terminate moves the hold to a final state. A release follows if mustRelease is set and a hold request was ever sent.
func (m *stateMachine) terminate(state state, reason string, now time.Duration, mustRelease bool) {
	m.state, m.reason = state, reason
	m.inFlight, m.current, m.lastCompleted = nil, nil, nil
	m.isReleasing, m.mayStart, m.sendAt, m.failureCount = true, true, now, 0
	if !mustRelease || m.holdAttempts == 0 {
		m.finish()
	}
}

func (m *stateMachine) finish() {
	m.isDone, m.inFlight, m.current = true, nil, nil
}

func valueOr(value, fallback string) string {
	if value == "" {
		return fallback
	}
	return value
}
