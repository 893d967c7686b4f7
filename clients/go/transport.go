package leasehold

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"strings"
	"sync"
	"time"
)

const (
	// Firewalls drop idle connections silently. This is shorter than their usual limits.
	idleMax         = 15 * time.Second
	idlePerNodeMax  = 16
	answerBytesMax  = 1 << 20
	handshakeMax    = 5 * time.Second
	shortPerNodeMax = 50 // requests under way to a node that it answers at once
)

// transport sends requests to nodes. All of them may be repeated.
type transport struct {
	nodes  []*url.URL
	http   *http.Transport
	dialer *dialer
	token  *accessToken
	short  []chan struct{}
}

func newTransport(config Config) (*transport, error) {
	nodes, err := config.endpoints()
	if err != nil {
		return nil, err
	}
	tls, err := config.tls()
	if err != nil {
		return nil, err
	}
	token, err := newAccessToken(config)
	if err != nil {
		return nil, err
	}
	dialer := newDialer()
	t := &transport{nodes: nodes, dialer: dialer, token: token, short: make([]chan struct{}, len(nodes))}
	for node := range t.short {
		t.short[node] = make(chan struct{}, shortPerNodeMax)
	}
	t.http = &http.Transport{
		DialContext:         dialer.DialContext,
		TLSClientConfig:     tls,
		TLSHandshakeTimeout: handshakeMax,
		MaxIdleConnsPerHost: idlePerNodeMax,
		IdleConnTimeout:     idleMax,
		DisableCompression:  true,
	}
	return t, nil
}

// post returns the status and the body of an answer.
func (t *transport) post(ctx context.Context, node int, r *request) (int, []byte, error) {
	if r.wait == 0 {
		select {
		case t.short[node] <- struct{}{}:
			defer func() { <-t.short[node] }()
		case <-ctx.Done():
			return 0, nil, ctx.Err()
		}
	}
	for _, other := range t.nodes {
		if host := other.Hostname(); net.ParseIP(host) == nil {
			t.dialer.refresh(host, lookupInterval)
		}
	}
	body, err := json.Marshal(r.body)
	if err != nil {
		return 0, nil, err
	}
	token := t.token.get()
	status, answer, err := t.exchange(ctx, node, r.path, body, token)
	if status == http.StatusUnauthorized && t.token.renew(token) {
		return t.exchange(ctx, node, r.path, body, t.token.get())
	}
	return status, answer, err
}

func (t *transport) exchange(ctx context.Context, node int, path string, body []byte, token string) (int, []byte, error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, t.nodes[node].String()+path, bytes.NewReader(body))
	if err != nil {
		return 0, nil, err
	}
	r.Header.Set("Content-Type", "application/json")
	r.Header.Set("User-Agent", "leasehold-go")
	if token != "" {
		r.Header.Set("Authorization", "Bearer "+token)
	}
	// Lets net/http repeat the request if a node had just closed an idle connection. An empty key is not sent.
	r.Header["Idempotency-Key"] = []string{}
	answer, err := t.http.RoundTrip(r)
	if err != nil {
		return 0, nil, err
	}
	defer answer.Body.Close()
	text, err := io.ReadAll(io.LimitReader(answer.Body, answerBytesMax))
	return answer.StatusCode, text, err
}

// accessToken may be replaced in its file while the program runs.
type accessToken struct {
	file string

	mu   sync.Mutex
	text string
}

func newAccessToken(config Config) (*accessToken, error) {
	t := &accessToken{file: config.TokenFile, text: strings.TrimSpace(config.Token)}
	if t.file != "" {
		text, err := os.ReadFile(t.file)
		if err != nil {
			return nil, fmt.Errorf("leasehold: TokenFile (LEASEHOLD_TOKEN_FILE): %w", err)
		}
		t.text = strings.TrimSpace(string(text))
	}
	if strings.ContainsFunc(t.text, func(c rune) bool { return c <= ' ' || c > '~' }) {
		return nil, fmt.Errorf("leasehold: the access token contains spaces, line breaks or other invalid characters")
	}
	return t, nil
}

func (t *accessToken) get() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.text
}

// renew reads the file after a node has rejected the token, and reports whether there is another one.
func (t *accessToken) renew(rejected string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.text != rejected {
		return true // another request has read it
	}
	if t.file == "" {
		return false
	}
	text, err := os.ReadFile(t.file)
	if err != nil {
		return false
	}
	t.text = strings.TrimSpace(string(text))
	return t.text != rejected
}
