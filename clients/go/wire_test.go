package leasehold

import (
	"bufio"
	"bytes"
	"crypto/rand"
	"encoding/json"
	"errors"
	"reflect"
	"strings"
	"testing"
	"testing/iotest"
)

func TestAcceptKeyMatchesRFC6455(t *testing.T) {
	if got := acceptKey("dGhlIHNhbXBsZSBub25jZQ=="); got != "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=" {
		t.Fatalf("got %s", got)
	}
}

func TestFrameCodecHandlesAllLengthsFragmentsAndPings(t *testing.T) {
	for _, length := range []int{0, 7, 125, 126, 0xffff, 0x10000} {
		text := strings.Repeat("x", length)
		frame := encodeFrame(append(make([]byte, frameHeaderMax), text...), opText, rand.Reader)
		if got := readClientFrame(bufio.NewReader(bytes.NewReader(frame))); string(got) != text {
			t.Errorf("sent %d bytes, received %d", length, len(got))
		}

		stream := bytes.Join([][]byte{
			nodeFrame(opText, text), nodeFrame(finalBit|opPing, "ping"), nodeFrame(finalBit|opPong, "pong"),
			nodeFrame(finalBit|opContinuation, "end"), nodeFrame(finalBit|opClose, "\x03\xf0"),
		}, nil)
		pings := ""
		r := frameReader{in: bufio.NewReader(iotest.OneByteReader(bytes.NewReader(stream))), onPing: func(p []byte) { pings += string(p) }}
		if got, err := r.next(); string(got) != text+"end" || pings != "ping" {
			t.Errorf("%d bytes: received %d, pings %q, %v", length, len(got), pings, err)
		}
		if _, err := r.next(); err != closeError(closeTokenRevoked) {
			t.Errorf("got %v", err)
		}
	}
}

func TestMalformedFramesAreRejected(t *testing.T) {
	for name, stream := range map[string]string{
		"binary":              "\x82\x00",
		"reserved bit":        "\xc1\x00",
		"masked":              "\x81\x80abcd",
		"stray continuation":  "\x80\x00",
		"interleaved message": "\x01\x00\x81\x00",
		"fragmented ping":     "\x09\x00",
		"long ping":           "\x89\x7e\x00\x7e",
		"huge":                "\x81\x7f\xff\xff\xff\xff\xff\xff\xff\xff",
	} {
		r := frameReader{in: bufio.NewReader(strings.NewReader(stream))}
		if _, err := r.next(); !errors.Is(err, errMalformed) {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

func FuzzScanAgreesWithUnmarshal(f *testing.F) {
	for _, body := range []string{
		`{"released":true}`,
		`{"released":false,"reason":"expired"}`,
		`{"state":"waiting","ahead":3,"ttl_ms":29940}`,
		`{"state":"held","locks":[{"name":"a","mode":"exclusive","token":"7"},{"name":"ü","mode":"shared","token":"8"}],"ttl_ms":29940}`,
		`{"state":"held","locks":[{"name":"a\"}","mode":"permits","permits":1,"limit":5,"token":"7"}],"ttl_ms":29940}`,
		`{"state":"held","locks":[{"name":"a","mode":"exclusive","token":"9223372036854775808"}],"ttl_ms":1}`,
	} {
		text := `{"leader":true,"responses":[{"n":1,"status":200,"body":` + body + `},{"n":2,"status":503,"body":{"reason":"NO_LEADER"}}]}`
		if !new(message).scan([]byte(text)) {
			f.Errorf("the fast path rejects %s", text)
		}
		f.Add([]byte(text))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		var fast, slow message
		if fast.scan(text) && (slow.unmarshal(text) != nil || !reflect.DeepEqual(fast, slow)) {
			t.Errorf("scan: %+v\nunmarshal: %+v", fast, slow)
		}
	})
}

func TestEncodedRequestIsEscapedAndWithinSizeBound(t *testing.T) {
	const text = "a\"\\\n\x00ü"
	params := encodeParams(&acquireSpec{locks: []lockRequest{{Name: text}}, owner: text}, text)
	r := &request{path: holdPath, id: strings.Repeat("f", 32), params: params, attempt: 1<<31 - 1, token: 1<<63 - 1, hasWait: true, wait: longPollWaitMax}
	var parsed struct {
		Body struct {
			Locks            []string
			Owner, Namespace string
		}
	}
	encoded := appendCall(nil, 1<<63-1, r)
	err := json.Unmarshal(encoded, &parsed)
	if got := parsed.Body; err != nil || got.Locks[0] != text || got.Owner != text || got.Namespace != text || len(encoded) >= r.sizeBound() {
		t.Fatalf("%s: %v", encoded, err)
	}
}
