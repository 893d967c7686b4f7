package connection

import (
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"reflect"
	"strings"
	"testing"
	"time"
)

func TestFrameLengthUsesTheShortestEncoding(t *testing.T) {
	for length, want := range map[int]string{125: "81fd", 126: "81fe007e", 0xffff: "81feffff", 0x10000: "81ff0000000000010000"} {
		frame := encodeFrame(make([]byte, frameHeaderMax+length), opText, rand.Reader)
		if got := hex.EncodeToString(frame[:len(frame)-length-4]); got != want {
			t.Errorf("%d bytes: got the header %s", length, got)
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
	r := &Request{Path: HoldPath, ID: strings.Repeat("f", 32), Params: params, TTL: 1<<63 - 1, Attempt: 1<<31 - 1, Token: 1<<63 - 1, HasWait: true, Wait: time.Minute}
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
