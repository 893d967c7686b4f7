package connection

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"net"
	"sync/atomic"
	"time"

	"leasehold/internal/selection"
)

const tlsHandshakeTimeout = 5 * time.Second

var (
	errUnsolicited = errors.New("the server sent data before the first request")
	errNotHTTP     = errors.New("the response does not start with an HTTP status line")
)

// dialer connects to one IP address of a host.
type dialer struct {
	name, ip string
	tls      *tls.Config // nil for the system's roots
}

func (d dialer) dialTCP(ctx context.Context, network, hostPort string) (net.Conn, error) {
	_, port, err := net.SplitHostPort(hostPort)
	if err != nil {
		return nil, err
	}
	return (&net.Dialer{Timeout: selection.ConnectTimeout}).DialContext(ctx, network, net.JoinHostPort(d.ip, port))
}

func (d dialer) dial(ctx context.Context, network, hostPort string) (net.Conn, error) {
	conn, err := d.dialTCP(ctx, network, hostPort)
	if err != nil {
		return nil, err
	}
	return &httpConn{Conn: conn}, nil
}

func (d dialer) dialTLS(ctx context.Context, network, hostPort string) (net.Conn, error) {
	conn, err := d.dialTCP(ctx, network, hostPort)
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

// httpConn detects a server that does not speak HTTP/1, such as a gRPC port, by the first bytes that it sends. If they arrive before the
// request, net/http would write them to the program's log. If they arrive after it, net/http would return an error that has no type.
type httpConn struct {
	net.Conn
	hasWritten atomic.Bool
	hasRead    atomic.Bool
}

func (c *httpConn) Write(b []byte) (int, error) {
	c.hasWritten.Store(true)
	return c.Conn.Write(b)
}

func (c *httpConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if n == 0 || c.hasRead.Load() {
		return n, err
	}
	if !c.hasWritten.Load() {
		return 0, errUnsolicited
	}
	if !canStartStatusLine(b[:n]) {
		return 0, errNotHTTP
	}
	c.hasRead.Store(true)
	return n, err
}

// canStartStatusLine reports whether data, however short, is consistent with the start of a response.
func canStartStatusLine(data []byte) bool {
	prefix := []byte("HTTP/")
	return bytes.HasPrefix(data, prefix) || bytes.HasPrefix(prefix, data)
}
