package fake

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"
)

// The widest limits that a cluster can have.
const (
	ttlMax           = 30 * 24 * time.Hour
	valueBytesMax    = 4096
	metadataBytesMax = 1024
	nameBytesMax     = 512
	ownerBytesMax    = 256
	locksMax         = 64
	lockDelayMax     = time.Hour
)

// request has the fields of all calls.
type request struct {
	ID, Owner, Metadata, Value string
	Name, Prefix               string
	Locks                      []*claim
	Priority                   int
	After                      *int   `json:"after,string"`
	WaitMs                     *int64 `json:"wait_ms"`
	TTLMs                      int64  `json:"ttl_ms"`
	MinHoldMs                  int64  `json:"min_hold_ms"`
	LockDelayMs                int64  `json:"lock_delay_ms"`
}

type object = map[string]any

// UnmarshalJSON accepts an object, or the name of an exclusive lock.
func (c *claim) UnmarshalJSON(text []byte) error {
	if c.Mode = "exclusive"; text[0] == '"' {
		return json.Unmarshal(text, &c.Name)
	}
	type fields claim
	return json.Unmarshal(text, (*fields)(c))
}

// RoundTrip implements http.RoundTripper.
func (c *Cluster) RoundTrip(r *http.Request) (*http.Response, error) {
	var body request
	if r.Method == http.MethodPost {
		defer r.Body.Close()
		if err := json.NewDecoder(r.Body).Decode(&body); err != nil {
			return nil, err
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	status, result := c.handle(r.Context(), r.URL.Path, body)
	text, err := json.Marshal(result)
	if err != nil {
		return nil, err
	}
	return &http.Response{StatusCode: status, Body: io.NopCloser(bytes.NewReader(text))}, nil
}

// CloseIdleConnections lets a Cluster replace an http.Transport. There are no connections to close.
func (c *Cluster) CloseIdleConnections() {}

// The methods below require Cluster.mu to be held.

func (c *Cluster) handle(ctx context.Context, path string, r request) (status int, body object) {
	if strings.ContainsFunc(r.Name, unicode.IsControl) {
		return invalid("name: must not contain control characters")
	}
	switch path {
	case "/v1/hold":
		if status, rejection := c.validate(r); rejection != nil {
			return status, rejection
		}
		return http.StatusOK, c.hold(ctx, r)
	case "/v1/await-loss":
		return http.StatusOK, c.awaitLoss(ctx, r.ID)
	case "/v1/release":
		return http.StatusOK, c.release(r.ID)
	case "/v1/lock":
		return http.StatusOK, c.describe(r.Name)
	case "/v1/locks":
		return http.StatusOK, c.list(r.Prefix)
	case "/v1/watch":
		return http.StatusOK, c.watch(ctx, r)
	}
	return http.StatusNotFound, nil
}

func invalid(format string, values ...any) (status int, rejection object) {
	return http.StatusBadRequest, object{"reason": "INVALID_FIELD", "message": fmt.Sprintf(format, values...)}
}

func isText(text string, bytesMax int) bool {
	return len(text) <= bytesMax && !strings.ContainsFunc(text, unicode.IsControl)
}

func invalidText(field string, bytesMax int) (status int, rejection object) {
	return invalid("%s: must be at most %d bytes long, without control characters", field, bytesMax)
}

func (c *Cluster) validate(r request) (status int, rejection object) {
	switch {
	case !isText(r.Owner, ownerBytesMax):
		return invalidText("owner", ownerBytesMax)
	case len(r.Locks) > locksMax:
		return invalid("locks: must name at most %d locks", locksMax)
	case r.LockDelayMs < 0 || r.LockDelayMs > lockDelayMax.Milliseconds():
		return invalid("lock_delay_ms: must be between 0 and %d", lockDelayMax.Milliseconds())
	case r.TTLMs > ttlMax.Milliseconds():
		return invalid("ttl_ms: must be at most %d", ttlMax.Milliseconds())
	case r.MinHoldMs > ttlMax.Milliseconds():
		return invalid("min_hold_ms: must be at most %d", ttlMax.Milliseconds())
	case len(r.Value) > valueBytesMax:
		return invalid("value: must be at most %d bytes", valueBytesMax)
	case len(r.Metadata) > metadataBytesMax:
		return invalid("metadata: must be at most %d bytes", metadataBytesMax)
	}
	for i, wanted := range r.Locks {
		if !isText(wanted.Name, nameBytesMax) {
			return invalidText("name", nameBytesMax)
		}
		if slices.ContainsFunc(r.Locks[:i], func(other *claim) bool { return other.Name == wanted.Name }) {
			return invalid("locks: %q is listed twice", wanted.Name)
		}
		if wanted.Mode != "permits" {
			continue
		}
		if wanted.Permits < 1 || wanted.Permits > wanted.Limit {
			return invalid("permits: must be between 1 and the limit of %d", wanted.Limit)
		}
		l := c.lock(wanted.Name)
		for _, other := range append(l.occupants(), l.waiters...) {
			if other.Mode == "permits" && other.Limit != wanted.Limit { // M4
				message := fmt.Sprintf("%q is in use with a limit of %d: use the same limit", wanted.Name, other.Limit)
				return http.StatusConflict, object{"reason": "LIMIT_CONFLICT", "message": message}
			}
		}
	}
	return http.StatusOK, nil
}

func (c *Cluster) hold(ctx context.Context, r request) object {
	h := c.holds[r.ID]
	if h == nil {
		h = newHold(r)
		switch blocked := c.firstBlocked(h); {
		case blocked == nil:
			c.grant(h)
		case r.WaitMs != nil:
			c.enqueue(h)
		default:
			return c.describeBusy(blocked.Name)
		}
		c.holds[r.ID] = h
		c.expireWhenDue(h)
	}
	h.renewedAt = time.Now()
	c.longPoll(ctx, r, func() bool { return h.endReason != "" || h.isGranted() })
	switch {
	case h.endReason != "":
		return object{"state": "lost", "reason": h.endReason}
	case h.isGranted():
		return object{"state": "held", "locks": h.Locks, "ttl_ms": h.TTLMs, "min_hold_ms": h.MinHoldMs}
	}
	ahead := 0
	for _, claim := range h.Locks {
		ahead = max(ahead, len(c.lock(claim.Name).waitersAhead(claim)))
	}
	return object{"state": "waiting", "ahead": ahead, "ttl_ms": h.TTLMs}
}

// awaitLoss waits until the hold has ended. It returns nil if ctx ends first.
func (c *Cluster) awaitLoss(ctx context.Context, id string) object {
	h := c.holds[id]
	if h == nil {
		return object{"state": "lost", "reason": "unknown"}
	}
	if c.waitUntil(ctx, func() bool { return h.endReason != "" }); h.endReason == "" {
		return nil
	}
	return object{"state": "lost", "reason": h.endReason}
}

func (c *Cluster) release(id string) object {
	h := c.holds[id]
	if h == nil { // the release overtook the hold's first request (M97)
		h = &hold{}
		c.holds[id] = h
	}
	c.end(h, "released", "")
	c.grantWaiters()
	return object{"released": h.endReason == "released", "reason": h.endReason}
}

func (c *Cluster) watch(ctx context.Context, r request) object {
	events, next := []event{}, len(c.events)
	if r.After != nil {
		next = *r.After
	}
	c.longPoll(ctx, r, func() bool {
		for ; next < len(c.events); next++ {
			if e := c.events[next]; e.Name == r.Name || r.Name == "" && strings.HasPrefix(e.Name, r.Prefix) {
				events = append(events, e)
			}
		}
		return len(events) > 0
	})
	return object{"events": events, "revision": strconv.Itoa(next)}
}

// longPoll waits until isReady returns true, for at most the request's wait_ms.
func (c *Cluster) longPoll(ctx context.Context, r request, isReady func() bool) {
	if r.WaitMs == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, milliseconds(*r.WaitMs))
	defer cancel()
	c.waitUntil(ctx, isReady)
}

// waitUntil waits until isReady returns true or ctx ends. It unlocks c.mu while it waits.
func (c *Cluster) waitUntil(ctx context.Context, isReady func() bool) {
	for !isReady() && ctx.Err() == nil {
		changed := c.changed
		c.mu.Unlock()
		select {
		case <-changed:
		case <-ctx.Done():
		}
		c.mu.Lock()
	}
}

func (c *Cluster) list(prefix string) object {
	var names []string
	for name, l := range c.locks {
		if strings.HasPrefix(name, prefix) && l.isInUse() {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	locks := []object{}
	for _, name := range names {
		locks = append(locks, c.describe(name))
	}
	return object{"locks": locks}
}

func (c *Cluster) describe(name string) object {
	l := c.lock(name)
	expiresAt := func(h *hold) time.Time { return h.renewedAt.Add(milliseconds(h.TTLMs)) }
	return object{
		"name": name, "revision": len(c.events), "delay_left_ms": millisecondsUntil(l.delayEndsAt),
		"holders": describeGrants(l.holders, expiresAt), "holder_count": len(l.holders), "waiter_count": len(l.waiters),
		"reservations": describeGrants(l.reservations, (*hold).minHoldEndsAt),
	}
}

func (c *Cluster) describeBusy(name string) object {
	l, body := c.lock(name), c.describe(name)
	body["state"], body["reason"], body["waiters"] = "refused", "held", len(l.waiters)
	if len(l.reservations) > 0 {
		first := slices.MinFunc(l.reservations, func(a, b *claim) int { return a.hold.minHoldEndsAt().Compare(b.hold.minHoldEndsAt()) })
		body["min_hold_left_ms"] = millisecondsUntil(first.hold.minHoldEndsAt())
	}
	return body
}

func describeGrants(claims []*claim, endsAt func(*hold) time.Time) []object {
	grants := []object{}
	for _, c := range claims {
		h := c.hold
		grants = append(grants, object{
			"token": strconv.FormatInt(c.Token, 10), "mode": c.Mode, "permits": c.Permits, "limit": c.Limit, "slot": c.Slot, "slots": c.Slots,
			"owner": h.Owner, "metadata": h.Metadata, "value": h.Value, "min_hold_ms": h.MinHoldMs,
			"held_ms": time.Since(h.grantedAt).Milliseconds(), "left_ms": millisecondsUntil(endsAt(h)),
		})
	}
	return grants
}

func millisecondsUntil(at time.Time) int64 { return max(time.Until(at).Milliseconds(), 0) }
