package leasehold

import (
	"context"
	"errors"
	"net"
	"sync"
	"time"
)

const (
	// A look-up counts as new for this long.
	lookupFresh = 500 * time.Millisecond
	// Hosts are looked up this often even while nothing connects to them, because they may move.
	lookupInterval = time.Minute
	lookupMax      = 15 * time.Second
	// A dead address must not use up the time that the others need.
	dialMax = patienceMax
)

// dialer connects to the last known addresses of hosts. Only the first look-up of a name is waited for: a name server may take
// longer than a lease lasts without a renewal.
type dialer struct {
	lookup func(ctx context.Context, host string) ([]string, error)
	dial   func(ctx context.Context, network, address string) (net.Conn, error)

	mu    sync.Mutex
	hosts map[string]*host
}

type host struct {
	addresses []string
	first     int // the address to try first: the last one that worked
	err       error
	lookedUp  time.Time
	looking   chan struct{} // closed at the end of a look-up; nil if there is none
}

func newDialer() *dialer {
	return &dialer{
		lookup: net.DefaultResolver.LookupHost,
		dial:   (&net.Dialer{Timeout: dialMax}).DialContext,
		hosts:  map[string]*host{},
	}
}

// refresh looks a host up in the background, unless that was done recently.
func (d *dialer) refresh(name string, maxAge time.Duration) *host {
	d.mu.Lock()
	defer d.mu.Unlock()
	known := d.hosts[name]
	if known == nil {
		known = &host{}
		d.hosts[name] = known
	}
	if known.looking == nil && (known.lookedUp.IsZero() || time.Since(known.lookedUp) >= maxAge) {
		known.looking = make(chan struct{})
		go d.look(name, known)
	}
	return known
}

func (d *dialer) look(name string, known *host) {
	ctx, cancel := context.WithTimeout(context.Background(), lookupMax)
	defer cancel()
	addresses, err := d.lookup(ctx, name)
	d.mu.Lock()
	defer d.mu.Unlock()
	// A name that cannot be found any more may come back, and its host may still be there.
	if known.err = err; err == nil && len(addresses) > 0 {
		known.addresses = addresses
	}
	known.lookedUp = time.Now()
	close(known.looking)
	known.looking = nil
}

// DialContext tries the addresses of a host one after the other.
func (d *dialer) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	name, port, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}
	if net.ParseIP(name) != nil {
		return d.dial(ctx, network, address)
	}
	known := d.refresh(name, lookupFresh)
	addresses, err := d.addresses(ctx, known)
	for range addresses {
		ip := d.turn(known, addresses)
		var connection net.Conn
		if connection, err = d.dial(ctx, network, net.JoinHostPort(ip, port)); err == nil {
			d.keep(known, ip)
			return connection, nil
		}
		if ctx.Err() != nil {
			break
		}
	}
	return nil, err
}

// addresses waits for the first look-up of a host.
func (d *dialer) addresses(ctx context.Context, known *host) ([]string, error) {
	d.mu.Lock()
	addresses, looking := known.addresses, known.looking
	d.mu.Unlock()
	if len(addresses) == 0 && looking != nil {
		select {
		case <-looking:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
		d.mu.Lock()
		addresses = known.addresses
		d.mu.Unlock()
	}
	if len(addresses) > 0 {
		return addresses, nil
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if known.err != nil {
		return nil, known.err
	}
	return nil, errors.New("cannot resolve the host name")
}

// turn returns the next address to try. The next call goes on behind it, also if this one is given up before it fails.
func (d *dialer) turn(known *host, addresses []string) string {
	d.mu.Lock()
	defer d.mu.Unlock()
	at := known.first % len(addresses)
	known.first = at + 1
	return addresses[at]
}

// keep has the next call begin with an address that works.
func (d *dialer) keep(known *host, ip string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for at, address := range known.addresses {
		if address == ip {
			known.first = at
		}
	}
}
