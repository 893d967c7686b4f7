package connection

import (
	"context"
	"crypto/rand"
	"crypto/sha1"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net/http"
)

const (
	connectPath = "/v1/connect"
	subprotocol = "leasehold.v1"
)

var errUnauthorized = errors.New("the node rejected the access token")

// upgrade performs the WebSocket opening handshake (RFC 6455) and returns the connection.
func (a *Address) upgrade(ctx context.Context, token string) (io.ReadWriteCloser, error) {
	nonce := make([]byte, 16)
	rand.Read(nonce)
	key := base64.StdEncoding.EncodeToString(nonce)
	r, err := a.Host.newRequest(ctx, http.MethodGet, connectPath, token, nil)
	if err != nil {
		return nil, err
	}
	r.Header.Set("Connection", "Upgrade")
	r.Header.Set("Upgrade", "websocket")
	r.Header["Sec-WebSocket-Version"] = []string{"13"}
	r.Header["Sec-WebSocket-Key"] = []string{key}
	r.Header["Sec-WebSocket-Protocol"] = []string{subprotocol}
	response, err := a.http.RoundTrip(r)
	if err != nil {
		return nil, err
	}
	connection, isUpgraded := response.Body.(io.ReadWriteCloser)
	if isUpgraded && response.Header.Get("Sec-WebSocket-Accept") == acceptKey(key) {
		return connection, nil
	}
	response.Body.Close()
	if response.StatusCode == http.StatusUnauthorized {
		return nil, errUnauthorized
	}
	return nil, fmt.Errorf("HTTP %d is not a valid WebSocket handshake", response.StatusCode)
}

func acceptKey(key string) string {
	digest := sha1.Sum([]byte(key + "258EAFA5-E914-47DA-95CA-C5AB0DC85B11"))
	return base64.StdEncoding.EncodeToString(digest[:])
}
