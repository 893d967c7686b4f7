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
	// Maximum number of concurrent plain HTTP requests per address, excluding long polls.
	shortRequestsMax = 50
)

// post sends a call as a plain HTTP request, on a new goroutine. The caller must hold t.mu.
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
			// Retry the upgrade soon: it may have failed for the same reason, or the node may come back with a newer version.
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

// exchange sends r and returns the response's status and body.
func (t *transport) exchange(ctx context.Context, a *address, r *request) (int, []byte, error) {
	if r.wait == 0 {
		select {
		case a.shortRequestSlots <- struct{}{}:
			defer func() { <-a.shortRequestSlots }()
		case <-ctx.Done():
			return 0, nil, ctx.Err()
		}
	}
	return t.postWithToken(ctx, a, r.path, r.appendBody(make([]byte, 0, r.sizeBound())), responseBytesMax)
}

// postWithToken sends one authenticated request. After a 401, it retries once if the access token has been rotated.
func (t *transport) postWithToken(ctx context.Context, a *address, path string, body []byte, bytesMax int64) (int, []byte, error) {
	token := t.token.get()
	status, text, err := a.roundTrip(ctx, path, token, body, bytesMax)
	if status == http.StatusUnauthorized && t.token.reload(token) {
		return a.roundTrip(ctx, path, t.token.get(), body, bytesMax)
	}
	return status, text, err
}

func (a *address) roundTrip(ctx context.Context, path, token string, body []byte, bytesMax int64) (int, []byte, error) {
	r, err := a.node.newRequest(ctx, http.MethodPost, path, token, bytes.NewReader(body))
	if err != nil {
		return 0, nil, err
	}
	r.Header.Set("Content-Type", "application/json")
	// Lets net/http retry the POST if the node has just closed the idle connection. The empty header is not sent.
	r.Header["Idempotency-Key"] = []string{}
	response, err := a.http.RoundTrip(r)
	if err != nil {
		return 0, nil, err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(io.LimitReader(response.Body, bytesMax))
	return response.StatusCode, text, err
}
