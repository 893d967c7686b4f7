package connection

import (
	"net"
	"testing"
)

func TestDataBeforeTheFirstRequestIsHiddenFromNetHTTP(t *testing.T) {
	client, server := net.Pipe()
	go server.Write([]byte("the settings of HTTP/2"))
	if n, err := (&httpConn{Conn: client}).Read(make([]byte, 64)); n != 0 || err != errUnsolicited {
		t.Fatalf("got %d bytes, %v", n, err)
	}
}
