package leasehold

import (
	"encoding/json"
	"strconv"
	"time"
)

// request is a hold or release request produced by the state machine. It is immutable.
type request struct {
	number    int
	node      int
	path      string
	sentAt    time.Duration
	overdueAt time.Duration // when the request times out and the next node is tried as well

	id      string
	params  []byte // output of encodeParams; nil for a release
	attempt int
	token   int64
	hasWait bool
	wait    time.Duration // long-poll duration: how long the node may delay its response
}

// sizeBound returns an upper bound on the request's encoded size in a WebSocket message.
func (r *request) sizeBound() int { return len(r.params) + 192 }

// appendBody appends the JSON body. It avoids encoding/json, whose reflection would cost more than the rest of the request.
func (r *request) appendBody(b []byte) []byte {
	b = append(append(append(b, `{"id":"`...), r.id...), '"')
	if r.path == holdPath {
		b = append(b, r.params...)
		b = strconv.AppendInt(append(b, `,"send":`...), int64(r.attempt), 10)
	}
	if r.token != 0 {
		b = append(strconv.AppendInt(append(b, `,"token":"`...), r.token, 10), '"')
	}
	if r.hasWait {
		b = strconv.AppendInt(append(b, `,"wait_ms":`...), r.wait.Milliseconds(), 10)
	}
	return append(b, '}')
}

// encodeParams returns the JSON fields that all requests of a hold share, each preceded by a comma.
func encodeParams(spec *acquireSpec, namespace string) []byte {
	b := make([]byte, 0, 64+len(spec.locks[0].Name)+len(namespace)+len(spec.owner)+len(spec.metadata))
	b = append(b, `,"locks":[`...)
	for i, lock := range spec.locks {
		if i > 0 {
			b = append(b, ',')
		}
		if lock.isExclusive() {
			b = appendString(b, lock.Name)
			continue
		}
		b = appendString(append(b, `{"name":`...), lock.Name)
		b = appendOptionalString(b, `,"mode":`, lock.Mode)
		b = appendOptionalInt(b, `,"permits":`, int64(lock.Permits))
		b = appendOptionalInt(b, `,"limit":`, int64(lock.Limit))
		b = append(b, '}')
	}
	b = strconv.AppendInt(append(b, `],"ttl_ms":`...), spec.ttl.Milliseconds(), 10)
	b = appendOptionalString(b, `,"namespace":`, namespace)
	b = appendOptionalString(b, `,"owner":`, spec.owner)
	b = appendOptionalString(b, `,"metadata":`, spec.metadata)
	b = appendOptionalString(b, `,"value":`, spec.value)
	b = appendOptionalInt(b, `,"min_hold_ms":`, spec.minHold.Milliseconds())
	return appendOptionalInt(b, `,"lock_delay_ms":`, spec.lockDelay.Milliseconds())
}

func appendOptionalInt(b []byte, key string, value int64) []byte {
	if value == 0 {
		return b
	}
	return strconv.AppendInt(append(b, key...), value, 10)
}

func appendOptionalString(b []byte, key, value string) []byte {
	if value == "" {
		return b
	}
	return appendString(append(b, key...), value)
}

func appendString(b []byte, text string) []byte {
	for i := 0; i < len(text); i++ {
		if c := text[i]; c < ' ' || c > '~' || c == '"' || c == '\\' {
			quoted, _ := json.Marshal(text) // cannot fail for a string
			return append(b, quoted...)
		}
	}
	return append(append(append(b, '"'), text...), '"')
}
