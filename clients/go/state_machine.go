package leasehold

import (
	"math"
	"net/http"
	"slices"
	"time"
)

// state is how a hold stands. All but the first two are final.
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

	// never is later than any time that a clock shows.
	never = time.Duration(math.MaxInt64)

	// A node may delay an answer by this part of the TTL.
	longPollWaitDivisor, longPollWaitMax = 6, 10 * time.Second
	// An answer may take this part of the TTL longer.
	responseTimeoutDivisor, responseTimeoutMax = 12, 2500 * time.Millisecond
	// A lock that is released sooner costs no renewal.
	renewalDelayMax = time.Second
	retryDelayMin   = 50 * time.Millisecond
	// Without the locks, a hold fails when no node has answered for this long.
	unreachableTimeout = 10 * time.Second
	// Without a response from any node, a try-lock fails after this time. It allows for one unresponsive node.
	tryLockTimeout = 3 * time.Second
	inFlightMax    = 4
)

// severity ranks failures by what they say about the cluster.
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

// machine decides what a hold sends, from its first request to the answer to its release. It has no sockets, goroutines
// or clocks: callers pass in the time and what came back. tests/vectors/README.md has the rules that all clients share.
type stateMachine struct {
	id        string
	params    []byte // the JSON fields that all hold requests share
	nodeCount int
	ttl       time.Duration
	mayQueue  bool // queues for the locks; otherwise it is a try

	state         state
	reason        string   // why it is neither waiting nor held
	response      response // what a node last said about it
	tokens        []int64
	localDeadline time.Duration // the locks are held until then
	startedAt     time.Duration // when the first request was sent
	isDone        bool          // nothing is left to do
	// The most telling failure since a node last helped.
	worstFailure failure

	addressCount int  // IP addresses of all nodes
	mayStart     bool // whether the first request may be sent before the deadline
	mayLongPoll  bool // whether a node may delay an answer until there is news, which occupies a connection

	inFlight      []*request // their answers count; the newest is last
	current       *request   // the newest request, until it is answered or late
	lastCompleted *request   // the last request, if it was answered: the next one follows from it
	sendAt        time.Duration

	node             int
	isNodeResponsive bool // whether the node has answered, and can be trusted to delay an answer
	failureCount     int
	waitDeadline     time.Duration
	unreachableAt    time.Duration

	requestCount, holdAttempts int
	isReleasing                bool
	isReleaseSent              bool
	isReleaseConfirmed         bool
	leaseEndsAt                time.Duration // then the cluster has ended the hold, whatever it had granted
}

// newMachine starts a hold that gives up waiting at the deadline.
func newStateMachine(id string, params []byte, ttl time.Duration, nodeCount int, mayQueue bool, now, waitDeadline time.Duration) stateMachine {
	return stateMachine{
		id: id, params: params, nodeCount: nodeCount, addressCount: nodeCount, mayQueue: mayQueue, ttl: ttl.Truncate(time.Millisecond),
		mayStart: true, mayLongPoll: true,
		sendAt: now, startedAt: now, leaseEndsAt: now, waitDeadline: waitDeadline, unreachableAt: never,
	}
}

// next returns a request to send now. Call it until it returns nil.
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

// wakeAt returns when next has something to do if no answer comes before.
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

// dueAt returns when the next request is to be sent.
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
		return m.lastCompleted.sentAt + retryDelayMin // the node may not have waited
	}
	return m.lastCompleted.sentAt
}

// giveUpAt returns when the hold stops waiting. The deadline limits the time in the queue. Until a node has responded, the hold has
// as much time as a try-lock, unless every address has already failed.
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

// look ends what has run out of time.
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
		// One release is sent in any case: if the cluster was down, so was the time of its leases.
		if now >= m.leaseEndsAt && m.isReleaseSent && m.current == nil {
			m.finish()
		}
	}
}

// release gives up the locks, or the wait for them.
func (m *stateMachine) release(now time.Duration) {
	m.checkDeadlines(now)
	if m.state == stateWaiting || m.state == stateHeld {
		m.terminate(stateReleased, "released", now, true)
	}
}

// answered takes in the answer to a request.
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

// failed notes that a request has no answer that helps, and will get none.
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

// interrupted repeats a request on the same node, without counting a failure: only its connection has ended.
func (m *stateMachine) onInterrupted(r *request, now time.Duration) {
	m.inFlight = slices.DeleteFunc(m.inFlight, func(other *request) bool { return other == r })
	if r != m.current {
		return
	}
	m.current, m.lastCompleted, m.isNodeResponsive, m.sendAt = nil, nil, false, now
	if r.wait > 0 { // avoids a busy loop if a proxy ends every long poll at once
		m.sendAt = max(now, r.sentAt+retryDelayMin)
	}
}

// counts reports whether an answer to the request would still matter.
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

// waitAtNode returns how long a node may delay the next answer. Only one that has just answered is trusted to do so.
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

// take follows the answer to a hold request. It returns false if no node would answer so.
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
	// Never longer than asked for: the end of a release counts on that.
	localDeadline := r.sentAt + time.Duration(min(resp.TTL, float64(m.ttl.Milliseconds()))*float64(time.Millisecond))
	if m.state == stateWaiting && localDeadline <= now {
		return false // the answer took longer than the locks are held
	}
	if m.state == stateHeld && !slices.Equal(tokens, m.tokens) {
		m.terminate(stateLost, "unknown", now, true) // other tokens are other locks
		return true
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

// reject follows an error that every node would return.
func (m *stateMachine) onRejection(resp response, now time.Duration) {
	if m.isReleasing {
		m.finish()
		return
	}
	m.response = resp
	m.terminate(stateFailed, resp.Reason, now, m.holdAttempts > 1)
}

// hear notes that a node works. Answers to earlier requests are no news.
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

// tryAnother turns to the next node. After each round through all nodes there is a pause, twice as long each time.
func (m *stateMachine) failOver(r *request, now time.Duration) {
	m.current, m.lastCompleted, m.isNodeResponsive = nil, nil, false
	if m.node == r.node { // otherwise another node has answered late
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

// end makes the state final. Unless the cluster knows already, a release follows.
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
