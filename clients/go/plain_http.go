package leasehold

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"time"
)

const (
	responseBytesMax = 1 << 20
	// Plain requests in flight to one address, apart from long polls.
	shortRequestsMax = 50
)

// post sends a call as a plain request. It needs t.mu.
func (t *transport) post(c *call) {
	a := c.address
	ctx, abort := context.WithCancel(context.Background())
	c.abort, c.responseCountAtSend = abort, a.responseCount
	go func() {
		defer abort()
		status, text, err := t.exchange(ctx, a, c.request)
		body := parseResponse(text)

		t.mu.Lock()
		switch {
		case c.isCancelled:
		case err != nil:
			// The upgrade may have failed for the same reason, or the node may return with a newer version.
			if retryAt := time.Now().Add(reconnectIntervalMin); retryAt.Before(a.nextUpgradeAt) {
				a.nextUpgradeAt = retryAt
			}
			t.demote(a, nil)
			t.failOver(c, err)
		case body.isHealthy(status):
			a.responseCount++
		default:
			t.demote(a, nil)
		}
		t.mu.Unlock()
		if err == nil {
			c.hold.onResponse(c, status, &body, c.hold.client.now())
		}
	}()
}

// exchange returns the status and the body of the response.
func (t *transport) exchange(ctx context.Context, a *address, r *request) (int, []byte, error) {
	if r.wait == 0 {
		select {
		case a.shortRequestSlots <- struct{}{}:
			defer func() { <-a.shortRequestSlots }()
		case <-ctx.Done():
			return 0, nil, ctx.Err()
		}
	}
	body, token := r.appendBody(make([]byte, 0, r.sizeBound())), t.token.get()
	status, text, err := a.roundTrip(ctx, r.path, token, body)
	if status == http.StatusUnauthorized && t.token.reload(token) {
		return a.roundTrip(ctx, r.path, t.token.get(), body)
	}
	return status, text, err
}

func (a *address) roundTrip(ctx context.Context, path, token string, body []byte) (int, []byte, error) {
	r, err := a.node.newRequest(ctx, http.MethodPost, path, token, bytes.NewReader(body))
	if err != nil {
		return 0, nil, err
	}
	r.Header.Set("Content-Type", "application/json")
	// Lets net/http repeat the request if a node had just closed an idle connection. An empty key is not sent.
	r.Header["Idempotency-Key"] = []string{}
	response, err := a.http.RoundTrip(r)
	if err != nil {
		return 0, nil, err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(io.LimitReader(response.Body, responseBytesMax))
	return response.StatusCode, text, err
}
