package connection

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"time"

	"leasehold/internal/selection"
)

const lookupTimeout = 15 * time.Second

// Host is one configured endpoint. Its name may resolve to several nodes.
type Host struct {
	// URL is the base URL, and Authority its host and port.
	URL, Authority string

	name        string
	addresses   []*Address
	isIPLiteral bool
	isResolving bool
	resolved    chan struct{} // closed when the latest lookup has finished
	resolvedAt  time.Time
	lookupErr   error
	// Calls that wait for the first lookup. Later lookups never block calls, because DNS may take longer than a lock's TTL.
	pendingCalls []*Call
}

// Address is one IP address of a host.
type Address struct {
	Host *Host

	ip   string       // empty for the address that stands in for an unresolved host
	http roundTripper // connects to this IP address only

	socket        *socket // carries new calls, unless isPlain is set
	isPlain       bool    // use plain HTTP, because the last upgrade failed or is slow
	nextUpgradeAt time.Time

	shortRequestSlots chan struct{} // limits plain HTTP requests other than long polls
}

// roundTripper is an *http.Transport, or the in-memory cluster of a Fake.
type roundTripper interface {
	http.RoundTripper
	CloseIdleConnections()
}

// newRequest returns an HTTP request with the headers common to plain requests and WebSocket upgrades.
func (h *Host) newRequest(ctx context.Context, method, path, token string, body io.Reader) (*http.Request, error) {
	r, err := http.NewRequestWithContext(ctx, method, h.URL+path, body)
	if err != nil {
		return nil, err
	}
	r.Header.Set("User-Agent", "leasehold-go")
	if token != "" {
		r.Header.Set("Authorization", "Bearer "+token)
	}
	return r, nil
}

// Unless noted otherwise, the methods below require Transport.mu to be held.

func (t *Transport) addHost(url *url.URL) {
	h, ip := &Host{URL: url.String(), Authority: url.Host, name: url.Hostname()}, ""
	if _, err := netip.ParseAddr(h.name); err == nil {
		h.isIPLiteral, ip = true, h.name
	}
	t.hosts = append(t.hosts, h)
	t.setAddresses(h, []string{ip})
}

func (t *Transport) newAddress(h *Host, ip string) *Address {
	d := dialer{name: h.name, ip: ip, tls: t.tls}
	return &Address{Host: h, ip: ip, shortRequestSlots: make(chan struct{}, shortRequestsMax), http: &http.Transport{
		DialContext:         d.dial,
		DialTLSContext:      d.dialTLS,
		MaxIdleConnsPerHost: shortRequestsMax,
		IdleConnTimeout:     selection.Idle,
		DisableCompression:  true,
	}}
}

// setAddresses replaces the host's addresses with ips. Addresses that remain keep their place in the pool and their connections.
func (t *Transport) setAddresses(h *Host, ips []string) {
	var kept, removed, added []*Address
	for _, a := range h.addresses {
		if slices.Contains(ips, a.ip) {
			kept = append(kept, a)
		} else {
			removed = append(removed, a)
			a.replaceConnections(false)
		}
	}
	for _, ip := range ips {
		if !slices.ContainsFunc(kept, func(a *Address) bool { return a.ip == ip }) {
			a := t.newAddress(h, ip)
			kept, added = append(kept, a), append(added, a)
		}
	}
	h.addresses = kept
	t.pool.Replace(removed, added)
	t.publishRoute()
}

func (a *Address) replaceConnections(keepsHandshake bool) {
	// Keep a slow upgrade: it carries no calls while the address uses plain HTTP, and it may still succeed.
	if s := a.socket; s != nil && !(a.isPlain && s.phase == phaseUpgrading) && !(keepsHandshake && s.phase != phaseOpen) {
		s.retire()
	}
	go a.http.CloseIdleConnections()
}

// queueForLookup queues a call until its host name is resolved. If a lookup has just failed, the call fails instead.
func (t *Transport) queueForLookup(c *Call) {
	h := c.Address.Host
	if t.refreshAddresses(h); h.isResolving {
		h.pendingCalls = append(h.pendingCalls, c)
	} else {
		t.onFailure(c.Address, c.SentAt, t.now())
		failAll([]*Call{c}, h.lookupErr)
	}
}

func (t *Transport) refreshAllAddressesIfDue(now time.Duration) {
	if now >= t.nextLookupAt {
		t.nextLookupAt = now + selection.LookupIntervalMax
		for _, h := range t.hosts {
			t.refreshAddresses(h)
		}
	}
}

// refreshAddresses resolves the host name in the background, unless a lookup is running or has just finished.
func (t *Transport) refreshAddresses(h *Host) {
	if !h.isIPLiteral && !h.isResolving && time.Since(h.resolvedAt) >= selection.LookupIntervalMin {
		h.isResolving, h.resolved = true, make(chan struct{})
		go t.resolve(h)
	}
}

// resolve looks up the host name. It runs on its own goroutine and locks t.mu itself. If the lookup fails, the known addresses are kept,
// because their nodes may still be up.
func (t *Transport) resolve(h *Host) {
	ctx, cancel := context.WithTimeout(t.lifetime, lookupTimeout)
	defer cancel()
	ips, err := net.DefaultResolver.LookupHost(ctx, h.name)
	if err == nil && len(ips) == 0 {
		err = errors.New("the host name has no address")
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	h.isResolving, h.resolvedAt, h.lookupErr = false, time.Now(), err
	close(h.resolved)
	if err == nil {
		t.setAddresses(h, ips)
	}
	calls := h.pendingCalls
	h.pendingCalls = nil
	for _, c := range calls {
		t.reroute(c)
	}
}
