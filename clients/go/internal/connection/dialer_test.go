package connection

import (
	"bufio"
	"context"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
)

func TestDataBeforeTheFirstRequestIsHiddenFromNetHTTP(t *testing.T) {
	client, server := net.Pipe()
	go server.Write([]byte("the settings of HTTP/2"))
	if n, err := (&httpConn{Conn: client}).Read(make([]byte, 64)); n != 0 || err != errUnsolicited {
		t.Fatalf("got %d bytes, %v", n, err)
	}
}

// get sends a request through net/http and an httpConn. The server responds with the chunks, each of which arrives in its own read.
func get(t *testing.T, chunks ...string) (body string, err error) {
	client, server := net.Pipe()
	defer client.Close()
	go func() {
		defer server.Close()
		if _, err := http.ReadRequest(bufio.NewReader(server)); err != nil {
			return
		}
		for _, chunk := range chunks {
			io.WriteString(server, chunk)
		}
	}()
	dial := func(context.Context, string, string) (net.Conn, error) { return &httpConn{Conn: client}, nil }
	request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://node.invalid", nil)
	if err != nil {
		t.Fatal(err)
	}
	response, err := (&http.Transport{DialContext: dial}).RoundTrip(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	data, err := io.ReadAll(response.Body)
	return string(data), err
}

func TestResponseInAnotherProtocolIsReportedAsTheWrongPort(t *testing.T) {
	const http2Settings = "\x00\x00\x00\x04\x00\x00\x00\x00\x00"
	for _, response := range []string{http2Settings, "-ERR unknown command\r\n"} {
		_, err := get(t, response)
		if err == nil {
			t.Fatalf("%q was accepted", response)
		}
		failure := FailureOfError("node", err)
		if failure.Severity != BadResponse || !strings.Contains(failure.Message, "does not serve HTTP") {
			t.Errorf("%q: got %q with severity %d", response, failure.Message, failure.Severity)
		}
	}
}

func TestStatusLineMayArriveInPieces(t *testing.T) {
	body, err := get(t, "HT", "TP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n", "ok")
	if body != "ok" || err != nil {
		t.Fatalf("got %q, %v", body, err)
	}
}
