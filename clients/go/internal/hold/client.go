// Package hold acquires, renews and releases locks. It decides when to send which request, and leaves the choice of the node to package
// connection.
package hold

import (
	"crypto/rand"
	"encoding/hex"
	"log/slog"
	"slices"
	"time"

	"leasehold/internal/connection"
)

// Client has the state that the holds of one client share.
type Client struct {
	transport *connection.Transport
	now       func() time.Duration
	log       *slog.Logger
	errors    Errors

	scheduler     scheduler
	releases      pendingReleases
	selfWaits     selfWaitCheck
	startSlots    semaphore // limits the holds awaiting their first response: a larger burst would cause timeouts, and retries
	longPollSlots semaphore // limits long polls over plain HTTP, where each occupies a connection
}

// Errors creates the errors of the public API. Its methods must not lock the hold.
type Errors interface {
	Lost(h *Hold, outcome Outcome) error
	Unconfirmed(h *Hold) error
}

// NewClient returns a client without holds.
func NewClient(transport *connection.Transport, now func() time.Duration, log *slog.Logger, errors Errors) *Client {
	c := &Client{transport: transport, now: now, log: log, errors: errors, scheduler: scheduler{now: now}}
	c.selfWaits.client = c
	return c
}

// Start starts a hold that stops waiting at deadline. It returns nil if the client is closed.
func (c *Client) Start(names []string, params *connection.Params, mayQueue bool, now, deadline time.Duration) *Hold {
	var random [16]byte
	rand.Read(random[:])
	var id [32]byte
	hex.Encode(id[:], random[:])
	route := c.transport.Route()
	h := &Hold{Names: names, client: c, settled: make(chan struct{}), wakeAt: never, timeoutAt: never, maxHoldEndsAt: never, createdAt: now}
	h.doneCond.L = &h.mu
	h.machine = newStateMachine(string(id[:]), params.Encode(), params.TTL, route.AddressCount, mayQueue, now, deadline)
	h.machine.notBefore = route.NotBefore

	h.mu.Lock()
	defer h.unlock()
	if !c.scheduler.add(h) {
		return nil
	}
	h.step(now)
	return h
}

// PendingReleases returns the background releases that must finish before an acquire of these locks can start.
func (c *Client) PendingReleases(locks []connection.Lock) []*Hold {
	return c.releases.blockersOf(locks)
}

// Close makes later calls to Start fail, and returns the holds that are not done.
func (c *Client) Close() []*Hold {
	c.scheduler.close()
	return c.scheduler.registeredHolds()
}

// Lose ends the holds with these ids as force-released, without waiting for a response.
func (c *Client) Lose(ids []string) {
	for _, h := range c.scheduler.registeredHolds() {
		h.mu.Lock()
		if !h.machine.isReleasing && slices.Contains(ids, h.machine.id) {
			now := c.now()
			h.machine.terminate(Lost, "forced", now, false)
			h.step(now)
		}
		h.unlock()
	}
}
