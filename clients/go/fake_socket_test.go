package leasehold

import (
	"bufio"
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
)

// passThrough is an interceptor that lets every request through.
func passThrough(http.ResponseWriter, *http.Request) bool { return false }

func (n *fakeNode) interceptUpgrade(upgrade interceptor) {
	n.cluster.mu.Lock()
	defer n.cluster.mu.Unlock()
	n.upgradeInterceptor = upgrade
}

func (n *fakeNode) closeSockets() {
	n.cluster.mu.Lock()
	defer n.cluster.mu.Unlock()
	for socket := range n.sockets {
		socket.Close()
	}
}

// serveWebSocket handles an upgrade and serves the connection. Each call is passed to the serve method as a GET request.
func (n *fakeNode) serveWebSocket(w http.ResponseWriter, r *http.Request) {
	c := n.cluster
	c.mu.Lock()
	intercept, isLeader := n.interceptor, n.isLeader
	if n.upgradeInterceptor != nil {
		intercept = n.upgradeInterceptor
	}
	c.mu.Unlock()
	if intercept != nil && intercept(w, r) {
		return
	}
	socket, buffered, err := w.(http.Hijacker).Hijack()
	if err != nil {
		return
	}
	ctx, cancel := context.WithCancel(context.Background())
	c.mu.Lock()
	n.sockets[socket] = true
	select {
	case <-n.killed:
		socket.Close()
	default:
	}
	c.mu.Unlock()
	defer func() {
		socket.Close()
		cancel()
		c.mu.Lock()
		defer c.mu.Unlock()
		delete(n.sockets, socket)
		c.changed.Broadcast()
	}()

	respond := func(responses ...any) {
		socket.Write(nodeFrame(finalBit|opText, toJSON(map[string]any{"leader": isLeader, "responses": append([]any{}, responses...)})))
	}
	fmt.Fprintf(socket, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Accept: %s\r\n\r\n",
		acceptKey(r.Header.Get("Sec-WebSocket-Key")))
	respond()
	for {
		var calls []struct {
			N    int
			Call string
			Body json.RawMessage
		}
		if json.Unmarshal(readClientFrame(buffered.Reader), &calls) != nil {
			return
		}
		for _, call := range calls {
			call := call
			go func() {
				inner, recorder := r.Clone(ctx), httptest.NewRecorder()
				inner.URL.Path, inner.Body = "/v1/"+call.Call, io.NopCloser(bytes.NewReader(call.Body))
				n.serve(recorder, inner)
				var body any
				json.Unmarshal(recorder.Body.Bytes(), &body)
				respond(map[string]any{"n": call.N, "status": recorder.Code, "body": body})
			}()
		}
	}
}

func nodeFrame(flags byte, payload string) []byte {
	header := []byte{flags, byte(len(payload))}
	if len(payload) > 0xffff {
		header = binary.BigEndian.AppendUint64([]byte{flags, 127}, uint64(len(payload)))
	} else if len(payload) > 125 {
		header = binary.BigEndian.AppendUint16([]byte{flags, 126}, uint16(len(payload)))
	}
	return append(header, payload...)
}

// readClientFrame reads one frame and returns its unmasked payload, or nil on error.
func readClientFrame(in *bufio.Reader) []byte {
	read := func(count int) []byte {
		data := make([]byte, count)
		io.ReadFull(in, data)
		return data
	}
	header := read(2)
	length := int(header[1] &^ maskBit)
	switch {
	case header[1]&maskBit == 0:
		return nil
	case length == 126:
		length = int(binary.BigEndian.Uint16(read(2)))
	case length == 127:
		length = int(binary.BigEndian.Uint64(read(8)))
	}
	mask, payload := read(4), read(length)
	for i := range payload {
		payload[i] ^= mask[i%4]
	}
	return payload
}
