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
	waiting state = iota
	held
	lost
	refused
	failed
	released
)

const (
	holdPath    = "/v1/hold"
	releasePath = "/v1/release"

	// never is later than any time that a clock shows.
	never = time.Duration(math.MaxInt64)

	// A node may delay an answer by this part of the TTL.
	lingerPart, lingerMax = 6, 10 * time.Second
	// An answer may take this part of the TTL longer.
	patiencePart, patienceMax = 12, 2500 * time.Millisecond
	// A lock that is released sooner costs no renewal.
	renewalPauseMax = time.Second
	retryPauseMin   = 50 * time.Millisecond
	// Without the locks, a hold fails when no node has answered for this long.
	unreachableAfter = 10 * time.Second
	// Without a response from any node, a try-lock fails after this time. It allows for one unresponsive node.
	tryMax  = 3 * time.Second
	openMax = 4
)

// severity ranks failures by what they say about the cluster.
type severity int

const (
	noConnection severity = iota
	noAnswer
	badAnswer
)

type failure struct {
	node     int
	why      string
	severity severity
}

// machine decides what a hold sends, from its first request to the answer to its release. It has no sockets, goroutines
// or clocks: callers pass in the time and what came back. tests/vectors/README.md has the rules that all clients share.
type machine struct {
	id     string
	params []byte // the JSON fields that all hold requests share
	nodes  int
	ttl    time.Duration
	waits  bool // queues for the locks; otherwise it is a try

	state    state
	reason   string   // why it is neither waiting nor held
	response response // what a node last said about it
	tokens   []int64
	until    time.Duration // the locks are held until then
	began    time.Duration // when the first request was sent
	over     bool          // nothing is left to do
	// The most telling failure since a node last helped.
	failure failure

	addresses int  // IP addresses of all nodes
	mayBegin  bool // whether the first request may be sent before the deadline
	mayLinger bool // whether a node may delay an answer until there is news, which occupies a connection

	open    []*request // their answers count; the newest is last
	awaited *request   // the newest request, until it is answered or late
	last    *request   // the last request, if it was answered: the next one follows from it
	sendAt  time.Duration

	node          int
	isNodeTried   bool // whether the node has answered, and can be trusted to delay an answer
	failures      int
	deadline      time.Duration
	unreachableAt time.Duration

	requests, holds    int
	releasing          bool
	releaseTried       bool
	isReleaseConfirmed bool
	endsAt             time.Duration // then the cluster has ended the hold, whatever it had granted
}

// newMachine starts a hold that gives up waiting at the deadline.
func newMachine(id string, params []byte, ttl time.Duration, nodes int, waits bool, now, deadline time.Duration) machine {
	return machine{
		id: id, params: params, nodes: nodes, addresses: nodes, waits: waits, ttl: ttl.Truncate(time.Millisecond),
		mayBegin: true, mayLinger: true,
		sendAt: now, began: now, endsAt: now, deadline: deadline, unreachableAt: never,
	}
}

// next returns a request to send now. Call it until it returns nil.
func (m *machine) next(now time.Duration) *request {
	if m.awaited != nil && now >= m.awaited.lateAt {
		m.note(m.awaited, "request timed out", noAnswer)
		m.tryAnother(m.awaited, now)
	}
	m.look(now)
	if m.over || m.awaited != nil || now < m.dueAt() {
		return nil
	}
	return m.send(now)
}

// wakeAt returns when next has something to do if no answer comes before.
func (m *machine) wakeAt() time.Duration {
	soonest := m.dueAt()
	if m.awaited != nil {
		soonest = m.awaited.lateAt
	}
	switch {
	case m.state == held:
		return min(soonest, m.until)
	case m.state == waiting:
		return min(soonest, m.giveUpAt(), m.unreachableAt)
	case m.releaseTried && m.awaited == nil:
		return min(soonest, m.endsAt)
	}
	return soonest
}

// dueAt returns when the next request is to be sent.
func (m *machine) dueAt() time.Duration {
	switch {
	case m.last == nil && m.mayBegin:
		return m.sendAt
	case m.last == nil:
		return m.deadline
	case !m.mayLinger:
		return m.last.sent + m.linger()
	case m.state == held:
		return m.last.sent + min(m.ttl/patiencePart, renewalPauseMax)
	case m.last.wait > 0:
		return m.last.sent + retryPauseMin // the node may not have waited
	}
	return m.last.sent
}

// giveUpAt returns when the hold stops waiting. The deadline limits the time in the queue. Until a node has responded, the hold has
// as much time as a try-lock, unless every address has already failed.
func (m *machine) giveUpAt() time.Duration {
	switch {
	case m.requests == 0:
		return never
	case m.isQueued(), m.failures >= m.addresses && len(m.open) == 0:
		return m.deadline
	}
	return max(m.deadline, m.began+tryMax)
}

func (m *machine) isQueued() bool { return m.state == waiting && m.response.State == "waiting" }

func (m *machine) linger() time.Duration   { return min(m.ttl/lingerPart, lingerMax) }
func (m *machine) patience() time.Duration { return min(m.ttl/patiencePart, patienceMax) }

// look ends what has run out of time.
func (m *machine) look(now time.Duration) {
	switch m.state {
	case held:
		if now >= m.until {
			m.end(lost, "expired", now, true)
		}
	case waiting:
		if now >= m.deadline && m.isQueued() && m.failures == 0 {
			m.end(refused, "timeout", now, true)
		} else if now >= min(m.giveUpAt(), m.unreachableAt) {
			m.end(failed, "unreachable", now, true)
		}
	default:
		// One release is sent in any case: if the cluster was down, so was the time of its leases.
		if now >= m.endsAt && m.releaseTried && m.awaited == nil {
			m.finish()
		}
	}
}

// release gives up the locks, or the wait for them.
func (m *machine) release(now time.Duration) {
	m.look(now)
	if m.state == waiting || m.state == held {
		m.end(released, "released", now, true)
	}
}

// answered takes in the answer to a request.
func (m *machine) answered(number, status int, a response, now time.Duration) {
	m.look(now)
	r := m.find(number)
	if r == nil {
		return
	}
	isUseful := false
	switch {
	case status == http.StatusOK && r.path == releasePath:
		isUseful = m.takeRelease(a)
	case status == http.StatusOK:
		isUseful = m.take(r, a, now)
	case isFinalStatus(status) && a.Reason != "" && r == m.awaited && m.state != held:
		m.reject(a, now)
		return
	}
	if !isUseful {
		m.failed(number, a.flaw(status), badAnswer, now)
	}
}

// failed notes that a request has no answer that helps, and will get none.
func (m *machine) failed(number int, why string, severity severity, now time.Duration) {
	r := m.find(number)
	if r == nil {
		return
	}
	m.open = slices.DeleteFunc(m.open, func(other *request) bool { return other == r })
	m.note(r, why, severity)
	if r == m.awaited {
		m.tryAnother(r, now)
	}
}

// interrupted repeats a request on the same node, without counting a failure: only its connection has ended.
func (m *machine) interrupted(r *request, now time.Duration) {
	m.open = slices.DeleteFunc(m.open, func(other *request) bool { return other == r })
	if r != m.awaited {
		return
	}
	m.awaited, m.last, m.isNodeTried, m.sendAt = nil, nil, false, now
	if r.wait > 0 { // avoids a busy loop if a proxy ends every long poll at once
		m.sendAt = max(now, r.sent+retryPauseMin)
	}
}

// counts reports whether an answer to the request would still matter.
func (m *machine) counts(r *request) bool {
	return slices.Contains(m.open, r)
}

func (m *machine) find(number int) *request {
	at := slices.IndexFunc(m.open, func(r *request) bool { return r.number == number })
	if at < 0 {
		return nil
	}
	return m.open[at]
}

func (m *machine) send(now time.Duration) *request {
	m.requests++
	if m.requests == 1 {
		m.began, m.mayBegin = now, true
	}
	r := &request{number: m.requests, node: m.node, path: releasePath, id: m.id, sent: now}
	if m.releasing {
		m.releaseTried = true
	} else {
		m.holds++
		m.endsAt = now + m.ttl
		r.path, r.params, r.send = holdPath, m.params, m.holds
		r.wait, r.hasWait = m.waitAtNode(), m.waits || m.tokens != nil
		if m.tokens != nil {
			r.token = m.tokens[0]
		}
	}
	r.lateAt = now + r.wait + m.patience()
	m.awaited = r
	m.open = append(m.open, r)
	if limit := m.openLimit(); len(m.open) > limit {
		m.open = slices.Clone(m.open[len(m.open)-limit:])
	}
	return r
}

// waitAtNode returns how long a node may delay the next answer. Only one that has just answered is trusted to do so.
func (m *machine) waitAtNode() time.Duration {
	if m.isNodeTried && m.mayLinger && (m.waits || m.tokens != nil) {
		return m.linger().Truncate(time.Millisecond)
	}
	return 0
}

func (m *machine) openLimit() int {
	if m.mayLinger {
		return openMax
	}
	return 1
}

// take follows the answer to a hold request. It returns false if no node would answer so.
func (m *machine) take(r *request, a response, now time.Duration) bool {
	switch {
	case a.State == "held":
		return m.grant(r, a, now)
	case a.State == "waiting":
		if m.state == waiting {
			m.response = a
		}
		m.hear(r)
	case a.State == "lost":
		m.response = a
		m.end(lost, orElse(a.Reason, "unknown"), now, false)
	case a.State == "refused" && m.state == waiting:
		m.response = a
		m.end(refused, orElse(a.Reason, "held"), now, m.holds > 1)
	default:
		return false
	}
	return true
}

func (m *machine) grant(r *request, a response, now time.Duration) bool {
	tokens := a.tokens
	if !(a.TTL > 0) || len(tokens) == 0 {
		return false
	}
	// Never longer than asked for: the end of a release counts on that.
	until := r.sent + time.Duration(min(a.TTL, float64(m.ttl.Milliseconds()))*float64(time.Millisecond))
	if m.state == waiting && until <= now {
		return false // the answer took longer than the locks are held
	}
	if m.state == held && !slices.Equal(tokens, m.tokens) {
		m.end(lost, "unknown", now, true) // other tokens are other locks
		return true
	}
	m.state, m.tokens, m.until = held, tokens, max(m.until, until)
	m.hear(r)
	return true
}

func (m *machine) takeRelease(a response) bool {
	if a.Released == nil {
		return false
	}
	if m.state == released && m.tokens != nil && !*a.Released && a.Reason != "" {
		m.state, m.reason, m.response = lost, a.Reason, a
	}
	m.isReleaseConfirmed = true
	m.finish()
	return true
}

// reject follows an error that every node would return.
func (m *machine) reject(a response, now time.Duration) {
	if m.releasing {
		m.finish()
		return
	}
	m.response = a
	m.end(failed, a.Reason, now, m.holds > 1)
}

// hear notes that a node works. Answers to earlier requests are no news.
func (m *machine) hear(r *request) {
	m.open = slices.DeleteFunc(m.open, func(other *request) bool { return other.number <= r.number })
	m.node, m.isNodeTried = r.node, true
	m.failures, m.unreachableAt, m.failure = 0, never, failure{}
	if r == m.awaited {
		m.awaited, m.last = nil, r
	}
}

func (m *machine) note(r *request, why string, severity severity) {
	if r.path == holdPath && severity >= m.failure.severity {
		m.failure = failure{r.node, why, severity}
	}
}

// tryAnother turns to the next node. After each round through all nodes there is a pause, twice as long each time.
func (m *machine) tryAnother(r *request, now time.Duration) {
	m.awaited, m.last, m.isNodeTried = nil, nil, false
	if m.node == r.node { // otherwise another node has answered late
		m.node = (r.node + 1) % m.nodes
	}
	m.failures++
	m.unreachableAt = min(m.unreachableAt, now+unreachableAfter)
	m.sendAt = now
	if m.failures%m.nodes == 0 {
		rounds := min(m.failures/m.nodes-1, 10)
		m.sendAt += min(retryPauseMin<<rounds, m.patience())
	}
}

// end makes the state final. Unless the cluster knows already, a release follows.
func (m *machine) end(state state, reason string, now time.Duration, mustRelease bool) {
	m.state, m.reason = state, reason
	m.open, m.awaited, m.last = nil, nil, nil
	m.releasing, m.mayBegin, m.sendAt, m.failures = true, true, now, 0
	if !mustRelease || m.holds == 0 {
		m.finish()
	}
}

func (m *machine) finish() {
	m.over, m.open, m.awaited = true, nil, nil
}

func orElse(text, other string) string {
	if text == "" {
		return other
	}
	return text
}
