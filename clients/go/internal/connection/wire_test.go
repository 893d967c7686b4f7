package connection

import (
	"bufio"
	"bytes"
	"crypto/rand"
	"encoding/binary"
	"encoding/json"
	"errors"
	"reflect"
	"strings"
	"testing"
	"testing/iotest"
	"time"
)

func TestAcceptKeyMatchesRFC6455(t *testing.T) {
	if got := acceptKey("dGhlIHNhbXBsZSBub25jZQ=="); got != "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=" {
		t.Fatalf("got %s", got)
	}
}

// nodeFrame returns an unmasked frame.
func nodeFrame(flags byte, payload string) []byte {
	header := []byte{flags, byte(len(payload))}
	if len(payload) > 0xffff {
		header = binary.BigEndian.AppendUint64([]byte{flags, 127}, uint64(len(payload)))
	} else if len(payload) > 125 {
		header = binary.BigEndian.AppendUint16([]byte{flags, 126}, uint16(len(payload)))
	}
	return append(header, payload...)
}

func TestFrameCodecHandlesAllLengthsFragmentsAndPings(t *testing.T) {
	for _, length := range []int{0, 7, 125, 126, 0xffff, 0x10000} {
		text := strings.Repeat("x", length)
		frame := encodeFrame(append(make([]byte, frameHeaderMax), text...), opText, rand.Reader)
		key, payload := frame[len(frame)-length-4:], frame[len(frame)-length:]
		for i := range payload {
			payload[i] ^= key[i%4]
		}
		header := nodeFrame(finalBit|opText, text)[:len(frame)-length-4]
		if header[1] |= maskBit; !bytes.HasPrefix(frame, header) || string(payload) != text {
			t.Errorf("%d bytes: got the header %x", length, frame[:len(header)])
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
	params := (&Params{Locks: []Lock{{Name: text}}, Owner: text, Namespace: text}).Encode()
	r := &Request{Path: HoldPath, ID: strings.Repeat("f", 32), Params: params, Attempt: 1<<31 - 1, Token: 1<<63 - 1, HasWait: true, Wait: time.Minute}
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
