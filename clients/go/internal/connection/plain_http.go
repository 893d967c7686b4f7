package connection

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"time"

	"leasehold/internal/selection"
)

const (
	responseBytesMax = 1 << 20
	// Maximum number of concurrent plain HTTP requests per address, excluding long polls.
	shortRequestsMax = 50
)

// plainReply is the response to a plain HTTP request.
type plainReply struct {
	status     int
	retryAfter string
	body       []byte
}

func (r plainReply) parse() Response {
	response := ParseResponse(r.status, r.body)
	response.retryAfterHeader = r.retryAfter
	return response
}

// post sends a call as a plain HTTP request, on a new goroutine. The caller must hold t.mu.
func (t *Transport) post(c *Call) {
	a := c.Address
	ctx, abort := context.WithCancel(t.lifetime)
	c.abort = abort
	go func() {
		defer abort()
		reply, err := t.exchange(ctx, a, c.Request)
		response, now := reply.parse(), t.now()

		t.mu.Lock()
		switch {
		case c.isCancelled:
		case err != nil && c.Path == LossPath: // a proxy may have ended it
			failAll([]*Call{c}, ErrInterrupted)
		case err != nil:
			// Retry the upgrade soon: it may have failed for the same reason, or the node may come back with a newer version.
			if retryAt := time.Now().Add(selection.ReconnectInterval); retryAt.Before(a.nextUpgradeAt) {
				a.nextUpgradeAt = retryAt
			}
			t.onFailure(a, c.SentAt, now)
			failAll([]*Call{c}, err)
		default:
			t.onResponse(c, &response, now)
		}
		t.mu.Unlock()
		if err == nil {
			c.Sender.OnResponse(&response, now)
		}
	}()
}

func (t *Transport) exchange(ctx context.Context, a *Address, r *Request) (plainReply, error) {
	if !r.isLongPoll() {
		select {
		case a.shortRequestSlots <- struct{}{}:
			defer func() { <-a.shortRequestSlots }()
		case <-ctx.Done():
			return plainReply{}, ctx.Err()
		}
	}
	return t.postWithToken(ctx, a, r.Path, r.AppendBody(make([]byte, 0, r.sizeBound())), responseBytesMax)
}

// postWithToken sends one authenticated request. After a 401, it retries once if the access token has been rotated.
func (t *Transport) postWithToken(ctx context.Context, a *Address, path string, body []byte, bytesMax int64) (plainReply, error) {
	token := t.token.get()
	reply, err := a.roundTrip(ctx, path, token, body, bytesMax)
	if reply.status == http.StatusUnauthorized && t.token.reload(token) {
		return a.roundTrip(ctx, path, t.token.get(), body, bytesMax)
	}
	return reply, err
}

func (a *Address) roundTrip(ctx context.Context, path, token string, body []byte, bytesMax int64) (plainReply, error) {
	r, err := a.Host.newRequest(ctx, http.MethodPost, path, token, bytes.NewReader(body))
	if err != nil {
		return plainReply{}, err
	}
	r.Header.Set("Content-Type", "application/json")
	// Lets net/http retry the POST if the node has just closed the idle connection. The empty header is not sent.
	r.Header["Idempotency-Key"] = []string{}
	response, err := a.http.RoundTrip(r)
	if err != nil {
		return plainReply{}, err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(io.LimitReader(response.Body, bytesMax))
	return plainReply{response.StatusCode, response.Header.Get("Retry-After"), text}, err
}
