package connection

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"sync/atomic"
	"time"

	"leasehold/internal/selection"
)

const tlsHandshakeTimeout = 5 * time.Second

var errUnsolicited = errors.New("the server sent data before the first request")

// dialer connects to one IP address of a host.
type dialer struct {
	name, ip string
	tls      *tls.Config // nil for the system's roots
}

func (d dialer) dial(ctx context.Context, network, hostPort string) (net.Conn, error) {
	_, port, err := net.SplitHostPort(hostPort)
	if err != nil {
		return nil, err
	}
	conn, err := (&net.Dialer{Timeout: selection.ConnectTimeout}).DialContext(ctx, network, net.JoinHostPort(d.ip, port))
	if err != nil {
		return nil, err
	}
	return &httpConn{Conn: conn}, nil
}

func (d dialer) dialTLS(ctx context.Context, network, hostPort string) (net.Conn, error) {
	conn, err := d.dial(ctx, network, hostPort)
	if err != nil {
		return nil, err
	}
	config := &tls.Config{}
	if d.tls != nil {
		config = d.tls.Clone()
	}
	config.ServerName = d.name
	ctx, cancel := context.WithTimeout(ctx, tlsHandshakeTimeout)
	defer cancel()
	encrypted := tls.Client(conn, config)
	if err := encrypted.HandshakeContext(ctx); err != nil {
		conn.Close()
		return nil, err
	}
	return &httpConn{Conn: encrypted}, nil
}

// httpConn fails if the server sends first, as a gRPC port does. net/http would write those bytes to the program's log.
type httpConn struct {
	net.Conn
	hasWritten atomic.Bool
}

func (c *httpConn) Write(b []byte) (int, error) {
	c.hasWritten.Store(true)
	return c.Conn.Write(b)
}

func (c *httpConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if n > 0 && !c.hasWritten.Load() {
		return 0, errUnsolicited
	}
	return n, err
}
