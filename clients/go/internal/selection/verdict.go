package selection

import (
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"
)

// Verdict is what a response says about its address.
type Verdict int

const (
	// Final means that any other node would respond in the same way.
	Final Verdict = iota
	// Failed means that another node may do better.
	Failed
	// SlowDown means that the address works, but gets too many requests.
	SlowDown
)

// Request is the kind of a request.
type Request int

const (
	// New is a read, or an acquire that is not queued yet.
	New Request = iota
	// Ongoing is a queued acquire or a release.
	Ongoing
	Renewal
)

// Error is any response other than the result of the call.
type Error struct {
	Status int
	// Reason is empty unless the response is from a node.
	Reason, Message  string
	RetryAfter       time.Duration // from the body
	RetryAfterHeader string
}

// Classify returns the verdict, and how long to delay new acquires and reads. No error is final for a renewal: a lagging node may reject
// an access token that the others accept.
func (e Error) Classify(request Request) (verdict Verdict, delay time.Duration) {
	if seconds, err := strconv.ParseUint(strings.TrimSpace(e.RetryAfterHeader), 10, 30); err == nil {
		delay = time.Duration(seconds) * time.Second
	}
	verdict = Failed
	switch {
	case e.Reason == "RATE_LIMITED" || e.Reason == "BUSY":
		verdict, delay = SlowDown, e.RetryAfter
	case request == Renewal:
	case e.Reason == "" && e.Status == http.StatusTooManyRequests && request == New:
		verdict = SlowDown
	case e.Reason != "" && isFinalStatus(e.Status), e.Reason == "LEVEL_TOO_LOW":
		return Final, 0
	}
	if verdict == SlowDown && delay <= 0 {
		delay = slowDownDefault
	}
	return verdict, min(delay, slowDownMax)
}

func isFinalStatus(status int) bool {
	switch status {
	case http.StatusBadRequest, http.StatusUnauthorized, http.StatusForbidden, http.StatusMethodNotAllowed, http.StatusConflict,
		http.StatusRequestEntityTooLarge, http.StatusUnsupportedMediaType, http.StatusTooManyRequests:
		return true
	}
	return false
}

// String describes the response for an error message.
func (e Error) String() string {
	switch {
	case e.Reason != "" && e.Message != "":
		return fmt.Sprintf("%s (HTTP %d)", e.Message, e.Status)
	case e.Reason != "":
		return fmt.Sprintf("%s (HTTP %d)", e.Reason, e.Status)
	case e.Status == http.StatusTooManyRequests:
		return "HTTP 429 from a proxy, which limits the request rate"
	case e.Status >= http.StatusBadGateway && e.Status <= http.StatusGatewayTimeout:
		return fmt.Sprintf("HTTP %d from a proxy, which has no healthy node at the moment", e.Status)
	case e.Status == http.StatusNotFound:
		return "HTTP 404 from a proxy or another server: it has no node at the moment, or the address is wrong"
	}
	return fmt.Sprintf("HTTP %d from a proxy or another server, not from a Leasehold node", e.Status)
}
