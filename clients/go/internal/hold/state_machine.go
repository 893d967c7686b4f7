package hold

import (
	"cmp"
	"net/http"
	"slices"
	"time"

	"leasehold/internal/connection"
	"leasehold/internal/selection"
)

// State is a hold's lifecycle state. All states except Waiting and Held are final.
type State int

const (
	Waiting State = iota
	Held
	Lost
	Refused
	Failed
	Released
)

const (
	never = selection.Never

	// A long poll lasts TTL/longPollWaitDivisor, at most longPollWaitMax.
	longPollWaitDivisor, longPollWaitMax = 6, 10 * time.Second
	// A response is overdue TTL/responseTimeoutDivisor (at most responseTimeoutMax) after the long poll should have ended.
	responseTimeoutDivisor, responseTimeoutMax = 12, 2500 * time.Millisecond
	// A renewal is due after 1/renewalDivisor of the lease, at most renewalIntervalMax. With the stop margin, that leaves time for an
	// outage of half the TTL, and for a retry after it.
	renewalDivisor, renewalIntervalMax = 4, 10 * time.Second
	// A lock that is held for less than this needs no loss poll.
	lossPollDelay = 250 * time.Millisecond
	// A waiter with this many requests ahead of it, after a whole long poll, is not about to be granted.
	quietAheadMin = 2
	retryDelayMin = 50 * time.Millisecond
	inFlightMax   = 4
	// The longest TTL that a queued hold requests. If this process never receives the grant, the locks are blocked for that long.
	queuedTTLMax = 30 * time.Second
)

// request is a request, and the state machine's record of it.
type request struct {
	connection.Request
	number    int
	overdueAt time.Duration // when the request times out and is sent again
	host      string        // set by the caller, for error messages
}

// stateMachine decides when a hold sends which request, from the first attempt until the release is confirmed. It has no sockets, goroutines
// or clocks: the caller passes in the time and the responses. The rules, which all clients share, are specified in
// tests/vectors/README.md.
type stateMachine struct {
	id       string
	params   []byte // JSON fields common to all hold requests
	ttl      time.Duration
	mayQueue bool // false for a try-lock

	state         State
	reason        string              // why the hold reached a final state
	response      connection.Response // the last response that reported a queue position or a final state
	tokens        []int64
	slots         map[string][]int
	localDeadline time.Duration // the locks are held until this time unless renewed
	startedAt     time.Duration // when the first request was sent, or the last pause ended
	isDone        bool          // no more requests will be sent
	// The most informative failure since the last successful response.
	worstFailure connection.Failure

	// The work may still be running, but the locks are no longer renewed. They end at localDeadline without a release.
	isLapsing bool

	exitStatus string // reported by the release

	addressCount int  // total number of IP addresses across all nodes
	mayStart     bool // if false, the first request is postponed until waitDeadline
	mayLongPoll  bool // whether requests may long-poll; over plain HTTP, that occupies a connection
	// Until the hold is queued, its requests are postponed to this time.
	notBefore time.Duration

	inFlight      []*request // requests whose responses are still accepted, oldest first
	current       *request   // the newest request, until it completes or is overdue
	lastCompleted *request   // the newest request, if it succeeded; determines when the next one is due
	sendAt        time.Duration

	// The request to which a node responds once the locks are lost. It is not in inFlight, and never times out.
	lossPoll   *request
	lossPollAt time.Duration // when to open one; never until the next successful renewal

	isNodeResponsive bool // the node has responded, so long polls may be sent to it
	failureCount     int
	wasSilent        bool // a connection has failed its liveness check since the last response; a new one may work
	waitDeadline     time.Duration
	unreachableAt    time.Duration
	pauseCount       int // since the last response
	// The wait ended during a pause, with no response since. The locks may have been granted meanwhile.
	isStateStale bool
	// The locks were granted for queuedTTLMax. The hold keeps waiting until a request has extended them to the full TTL.
	isConfirming bool

	requestCount, holdAttempts int
	isReleasing                bool
	isReleaseSent              bool
	isReleaseConfirmed         bool
	leaseEndsAt                time.Duration // the time by which any grant to this hold has expired
}

// newStateMachine returns the state machine for a new hold that stops waiting at waitDeadline.
func newStateMachine(id string, params []byte, ttl time.Duration, addressCount int, mayQueue bool, now, waitDeadline time.Duration) stateMachine {
	return stateMachine{
		id: id, params: params, addressCount: addressCount, mayQueue: mayQueue, ttl: ttl.Truncate(time.Millisecond),
		mayStart: true, mayLongPoll: true,
		sendAt: now, startedAt: now, leaseEndsAt: now, waitDeadline: waitDeadline, unreachableAt: never, lossPollAt: never,
	}
}

// nextRequest returns a request to send now, or nil if none is due. Call it until it returns nil.
func (m *stateMachine) nextRequest(now time.Duration) *request {
	if m.current != nil && now >= m.current.overdueAt {
		m.recordFailure(m.current, connection.FailureOfTimeout(m.current.host))
		m.retry(now)
	}
	m.checkDeadlines(now)
	switch {
	case m.isDone:
	case m.current == nil && now >= m.dueAt():
		return m.startRequest(now)
	case now >= m.lossPollDueAt():
		return m.startLossPoll(now)
	}
	return nil
}

func (m *stateMachine) lossPollDueAt() time.Duration {
	if !m.mayLongPoll {
		return never
	}
	return m.lossPollAt
}

func (m *stateMachine) startLossPoll(now time.Duration) *request {
	m.requestCount++
	poll := connection.Request{Path: connection.LossPath, ID: m.id, Token: m.tokens[0], SentAt: now, IsQuiet: true}
	m.lossPoll, m.lossPollAt = &request{number: m.requestCount, Request: poll}, never
	return m.lossPoll
}

// endLossPoll leaves it to the next successful renewal to open another poll. When a node fails, its holders therefore reconnect one after
// another, the most urgent first.
func (m *stateMachine) endLossPoll() { m.lossPoll, m.lossPollAt = nil, never }

func (m *stateMachine) isLossPoll(number int) bool {
	return m.lossPoll != nil && m.lossPoll.number == number
}

// wakeAt returns when nextRequest must be called again if no response arrives first.
func (m *stateMachine) wakeAt() time.Duration {
	earliest := m.dueAt()
	if m.current != nil {
		earliest = m.current.overdueAt
	}
	switch {
	case m.state == Held:
		return min(earliest, m.localDeadline, m.lossPollDueAt())
	case m.state == Waiting:
		return min(earliest, m.giveUpAt(), m.unreachableAt)
	case m.isReleaseSent && m.current == nil:
		return min(earliest, m.leaseEndsAt)
	}
	return earliest
}

// dueAt returns when the next request is due.
func (m *stateMachine) dueAt() time.Duration {
	switch {
	case m.lastCompleted == nil && !m.mayStart:
		return m.waitDeadline
	case m.lastCompleted == nil && m.requestKind() != selection.New:
		return m.sendAt
	case m.lastCompleted == nil && m.requestCount == 0:
		return max(m.sendAt, min(m.notBefore, m.waitDeadline))
	case m.lastCompleted == nil:
		return max(m.sendAt, m.notBefore)
	case m.isConfirming:
		return m.lastCompleted.SentAt
	case m.state == Held:
		lease := m.localDeadline - m.lastCompleted.SentAt
		return m.lastCompleted.SentAt + min(lease/renewalDivisor, renewalIntervalMax).Truncate(time.Millisecond)
	case !m.mayLongPoll:
		return m.lastCompleted.SentAt + m.longPollWait()
	case m.lastCompleted.Wait > 0:
		return m.lastCompleted.SentAt + retryDelayMin // avoid a busy loop if the node responded without waiting
	}
	return m.lastCompleted.SentAt
}

// giveUpAt returns when the hold stops waiting. waitDeadline only limits the time in the queue: until a node responds, the hold gets at
// least as long as a try-lock, unless every address has already failed.
func (m *stateMachine) giveUpAt() time.Duration {
	switch {
	case m.requestCount == 0, m.isConfirming:
		return never
	case m.isQueued() && !m.isStateStale, m.failureCount >= m.addressCount && len(m.inFlight) == 0 && !m.wasSilent:
		return m.waitDeadline
	}
	return max(m.waitDeadline, m.startedAt+selection.TryLock)
}

func (m *stateMachine) isQueued() bool {
	return m.state == Waiting && m.response.State == "waiting"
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
	case Held:
		if now >= m.localDeadline {
			m.terminate(Lost, "expired", now, !m.isLapsing)
		}
	case Waiting:
		if now >= m.waitDeadline && m.isQueued() && m.failureCount == 0 && !m.isStateStale && !m.isConfirming {
			m.terminate(Refused, "timeout", now, true)
		} else if now >= min(m.giveUpAt(), m.unreachableAt) {
			m.terminate(Failed, "unreachable", now, true)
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
	if m.state == Waiting || m.state == Held {
		m.terminate(Released, "released", now, true)
	}
}

// onResponse handles the response to the request with the given number.
func (m *stateMachine) onResponse(number int, resp connection.Response, now time.Duration) {
	m.checkDeadlines(now)
	if m.isLossPoll(number) {
		if m.endLossPoll(); resp.Status == http.StatusOK && resp.State == "lost" {
			m.onLoss(resp, now)
		}
		return
	}
	r := m.findInFlight(number)
	if r == nil {
		return
	}
	isAccepted := false
	switch {
	case resp.Status == http.StatusOK && r.Path == connection.ReleasePath:
		isAccepted = m.onReleaseResponse(resp)
	case resp.Status == http.StatusOK:
		isAccepted = m.onHoldResponse(r, resp, now)
	case r == m.current && isFinal(&resp, m.requestKind()):
		m.onRejection(resp, now)
		return
	}
	if !isAccepted {
		m.onFailure(number, connection.FailureOfResponse(r.host, resp.Error()), now)
	}
}

func isFinal(resp *connection.Response, kind selection.Request) bool {
	verdict, _ := resp.Error().Classify(kind)
	return verdict == selection.Final
}

func (m *stateMachine) requestKind() selection.Request {
	switch {
	case m.state == Held:
		return selection.Renewal
	case m.state == Waiting && !m.isQueued():
		return selection.New
	}
	return selection.Ongoing
}

// onFailure records that a request failed or got an unusable response. If it was the current request, the hold retries.
func (m *stateMachine) onFailure(number int, failure connection.Failure, now time.Duration) {
	if m.isLossPoll(number) {
		m.endLossPoll()
	}
	r := m.findInFlight(number)
	if r == nil {
		return
	}
	m.inFlight = slices.DeleteFunc(m.inFlight, func(other *request) bool { return other == r })
	m.recordFailure(r, failure)
	m.wasSilent = m.wasSilent || failure.Severity == connection.NoResponse
	if r == m.current {
		m.retry(now)
	}
}

// onInterrupted handles a dropped connection by retrying, without counting a failure.
func (m *stateMachine) onInterrupted(r *request, now time.Duration) {
	m.inFlight = slices.DeleteFunc(m.inFlight, func(other *request) bool { return other == r })
	if r == m.lossPoll {
		m.endLossPoll()
	}
	if r != m.current {
		return
	}
	m.current, m.lastCompleted, m.isNodeResponsive, m.sendAt = nil, nil, false, now
	if r.Wait > 0 { // avoid a busy loop if a proxy drops every long poll immediately
		m.sendAt = max(now, r.SentAt+retryDelayMin)
	}
}

// onPause handles a pause of this process, which is no evidence about the nodes.
func (m *stateMachine) onPause(now time.Duration) {
	if m.state == Held || m.isDone || m.requestCount == 0 || m.pauseCount >= selection.PausesMax {
		return
	}
	m.pauseCount++
	m.startedAt, m.failureCount, m.unreachableAt = now, 0, never
	m.wasSilent = true // a connection attempt from before the pause may be about to time out
	m.isStateStale = m.state == Waiting && now >= m.waitDeadline
	if m.isStateStale || m.current != nil && now >= m.current.overdueAt {
		m.current, m.lastCompleted, m.isNodeResponsive, m.isReleaseSent, m.sendAt = nil, nil, false, false, now
	}
}

// isInFlight reports whether a response to r would still be accepted.
func (m *stateMachine) isInFlight(r *request) bool {
	return r == m.lossPoll || slices.Contains(m.inFlight, r)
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
	r := &request{number: m.requestCount, Request: connection.Request{Path: connection.ReleasePath, Kind: m.requestKind(), ID: m.id, SentAt: now}}
	if m.isReleasing {
		m.isReleaseSent, r.ExitStatus = true, m.exitStatus
	} else {
		m.holdAttempts++
		m.leaseEndsAt = now + m.ttl
		r.Path, r.Params, r.TTL, r.Attempt = connection.HoldPath, m.params, m.nextTTL(), m.holdAttempts
		if m.tokens != nil {
			r.Token = m.tokens[0]
		} else if m.mayQueue {
			r.Wait, r.HasWait = m.nextWait(), true
			r.IsQuiet = r.Wait > 0 && m.lastCompleted != nil && m.lastCompleted.Wait > 0 && m.response.Ahead >= quietAheadMin
		}
	}
	r.overdueAt = now + r.Wait + m.responseTimeout()
	m.current = r
	m.inFlight = append(m.inFlight, r)
	if limit := m.inFlightLimit(); len(m.inFlight) > limit {
		m.inFlight = slices.Clone(m.inFlight[len(m.inFlight)-limit:])
	}
	return r
}

func (m *stateMachine) nextTTL() time.Duration {
	if m.isQueued() && !m.isConfirming {
		return min(m.ttl, queuedTTLMax)
	}
	return m.ttl
}

// nextWait returns the long-poll duration for the next request. It is 0 until the node has responded, so that an unresponsive node is
// detected quickly.
func (m *stateMachine) nextWait() time.Duration {
	if m.isNodeResponsive && m.mayLongPoll && !m.isStateStale && !m.isConfirming {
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
func (m *stateMachine) onHoldResponse(r *request, resp connection.Response, now time.Duration) bool {
	switch {
	case resp.State == "held":
		return m.onGrant(r, resp, now)
	case resp.State == "waiting":
		if m.state == Waiting {
			m.response, m.isConfirming = resp, false
		}
		m.recordSuccess(r)
	case resp.State == "lost":
		m.onLoss(resp, now)
	case resp.State == "refused" && m.state == Waiting:
		m.response = resp
		m.terminate(Refused, cmp.Or(resp.Reason, "held"), now, m.holdAttempts > 1)
	default:
		return false
	}
	return true
}

// cancelReasons are the losses that mean, for a waiting hold, that someone has ended it on purpose.
var cancelReasons = []string{"released", "cancelled", "lease_closed"}

func (m *stateMachine) onLoss(resp connection.Response, now time.Duration) {
	if m.state == Waiting && slices.Contains(cancelReasons, resp.Reason) {
		m.response = connection.Response{Reason: "WAIT_CANCELLED", Message: "the wait was cancelled"}
		m.terminate(Failed, m.response.Reason, now, false)
		return
	}
	m.response = resp
	m.terminate(Lost, cmp.Or(resp.Reason, "unknown"), now, false)
}

func (m *stateMachine) onGrant(r *request, resp connection.Response, now time.Duration) bool {
	tokens := resp.Tokens
	if !(resp.TTL > 0) || len(tokens) == 0 {
		return false
	}
	// Cap at the requested TTL, which leaseEndsAt relies on.
	localDeadline := r.SentAt + time.Duration(min(resp.TTL, float64(m.ttl.Milliseconds()))*float64(time.Millisecond))
	if m.state == Waiting && localDeadline <= now {
		return false // the grant expired before the response arrived
	}
	if m.state == Held && !slices.Equal(tokens, m.tokens) {
		m.terminate(Lost, "unknown", now, true) // different tokens mean a different grant
		return true
	}
	if m.state == Waiting {
		if m.isConfirming = r.TTL < m.ttl; m.isConfirming {
			m.recordSuccess(r)
			return true
		}
		m.slots, m.lossPollAt = resp.Slots, now+lossPollDelay
	} else if m.lossPoll == nil {
		m.lossPollAt = min(m.lossPollAt, now)
	}
	m.state, m.tokens, m.localDeadline = Held, tokens, max(m.localDeadline, localDeadline)
	m.recordSuccess(r)
	return true
}

func (m *stateMachine) onReleaseResponse(resp connection.Response) bool {
	if resp.Released == nil {
		return false
	}
	if m.state == Released && m.tokens != nil && !*resp.Released && resp.Reason != "" {
		m.state, m.reason, m.response = Lost, resp.Reason, resp
	}
	m.isReleaseConfirmed = true
	m.finish()
	return true
}

// onRejection handles an error that every node would return.
func (m *stateMachine) onRejection(resp connection.Response, now time.Duration) {
	if m.isReleasing {
		m.finish()
		return
	}
	m.response = resp
	m.terminate(Failed, resp.Reason, now, m.holdAttempts > 1)
}

// recordSuccess records that r's node is responsive, and drops r and all earlier requests, whose responses would be stale.
func (m *stateMachine) recordSuccess(r *request) {
	m.inFlight = slices.DeleteFunc(m.inFlight, func(other *request) bool { return other.number <= r.number })
	m.isNodeResponsive, m.wasSilent = true, false
	m.failureCount, m.unreachableAt, m.worstFailure = 0, never, connection.Failure{}
	if r.SentAt >= m.startedAt {
		m.pauseCount, m.isStateStale = 0, false
	}
	if r == m.current {
		m.current, m.lastCompleted = nil, r
	}
}

func (m *stateMachine) recordFailure(r *request, failure connection.Failure) {
	if r.Path == connection.HoldPath {
		m.worstFailure.Merge(failure)
	}
}

// retry schedules the request after a failed one. After as many failures as there are addresses, it backs off exponentially.
func (m *stateMachine) retry(now time.Duration) {
	m.current, m.lastCompleted, m.isNodeResponsive = nil, nil, false
	m.endLossPoll() // its node may be the one that has failed
	m.failureCount++
	m.unreachableAt = min(m.unreachableAt, now+selection.Unreachable)
	m.sendAt = now
	if m.failureCount%m.addressCount == 0 {
		rounds := min(m.failureCount/m.addressCount-1, 10)
		longest := m.responseTimeout()
		if m.state == Held {
			longest /= 2
		}
		m.sendAt += min(retryDelayMin<<rounds, longest)
	}
}

// terminate moves the hold to a final state. A release follows if mustRelease is set and a hold request was ever sent.
func (m *stateMachine) terminate(state State, reason string, now time.Duration, mustRelease bool) {
	m.state, m.reason = state, reason
	m.inFlight, m.current, m.lastCompleted = nil, nil, nil
	m.endLossPoll()
	m.isReleasing, m.mayStart, m.sendAt, m.failureCount = true, true, now, 0
	if !mustRelease || m.holdAttempts == 0 {
		m.finish()
	}
}

func (m *stateMachine) finish() {
	m.isDone, m.inFlight, m.current = true, nil, nil
	m.endLossPoll()
}
