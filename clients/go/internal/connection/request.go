package connection

import (
	"encoding/json"
	"strconv"
	"time"

	"leasehold/internal/selection"
)

// The paths of the calls of a hold. On a WebSocket, a call is named by what follows pathPrefix.
const (
	pathPrefix                      = "/v1/"
	HoldPath, LossPath, ReleasePath = pathPrefix + "hold", pathPrefix + "await-loss", pathPrefix + "release"
)

// Request is one call of a hold. It is immutable.
type Request struct {
	Path   string
	Kind   selection.Request
	SentAt time.Duration

	ID      string
	Params  []byte // output of Params.Encode; only for HoldPath
	TTL     time.Duration
	Attempt int
	Token   int64
	HasWait bool
	Wait    time.Duration // long-poll duration: how long the node may delay its response
	IsQuiet bool          // no response is needed soon, so the request starts no liveness checks

	ExitStatus string // of the work under the locks, as a JSON number; empty unless a release reports one
}

// Params are the fields that all requests of a hold share.
type Params struct {
	Locks                             []Lock
	Namespace, Owner, Metadata, Value string
	MinHold, LockDelay                time.Duration
	Priority                          int
	TTL                               time.Duration // not encoded, because a queued hold may request less
}

// Lock is one lock of a request. An empty mode means exclusive.
type Lock struct {
	Name, Mode     string
	Permits, Limit int
}

// isLongPoll reports whether the node may delay its response.
func (r *Request) isLongPoll() bool { return r.Wait > 0 || r.Path == LossPath }

// sizeBound returns an upper bound on the request's encoded size in a WebSocket message.
func (r *Request) sizeBound() int { return len(r.Params) + 216 }

// AppendBody appends the JSON body. With encoding/json, a lock cycle costs the client about 12 % more CPU time.
func (r *Request) AppendBody(b []byte) []byte {
	b = append(append(append(b, `{"id":"`...), r.ID...), '"')
	if r.Path == HoldPath {
		b = append(b, r.Params...)
		b = strconv.AppendInt(append(b, `,"ttl_ms":`...), r.TTL.Milliseconds(), 10)
		b = strconv.AppendInt(append(b, `,"send":`...), int64(r.Attempt), 10)
	}
	if r.Token != 0 {
		b = append(strconv.AppendInt(append(b, `,"token":"`...), r.Token, 10), '"')
	}
	if r.HasWait {
		b = strconv.AppendInt(append(b, `,"wait_ms":`...), r.Wait.Milliseconds(), 10)
	}
	if r.ExitStatus != "" {
		b = append(append(b, `,"exit_status":`...), r.ExitStatus...)
	}
	return append(b, '}')
}

// Encode returns the JSON fields, each preceded by a comma.
func (p *Params) Encode() []byte {
	b := make([]byte, 0, 64+len(p.Locks[0].Name)+len(p.Namespace)+len(p.Owner)+len(p.Metadata))
	b = append(b, `,"locks":[`...)
	for i, lock := range p.Locks {
		if i > 0 {
			b = append(b, ',')
		}
		if lock.Mode == "" {
			b = appendString(b, lock.Name)
			continue
		}
		b = appendString(append(b, `{"name":`...), lock.Name)
		b = appendOptionalString(b, `,"mode":`, lock.Mode)
		b = appendOptionalInt(b, `,"permits":`, int64(lock.Permits))
		b = appendOptionalInt(b, `,"limit":`, int64(lock.Limit))
		b = append(b, '}')
	}
	b = append(b, ']')
	b = appendOptionalString(b, `,"namespace":`, p.Namespace)
	b = appendOptionalString(b, `,"owner":`, p.Owner)
	b = appendOptionalString(b, `,"metadata":`, p.Metadata)
	b = appendOptionalString(b, `,"value":`, p.Value)
	b = appendOptionalInt(b, `,"priority":`, int64(p.Priority))
	b = appendOptionalInt(b, `,"min_hold_ms":`, p.MinHold.Milliseconds())
	return appendOptionalInt(b, `,"lock_delay_ms":`, p.LockDelay.Milliseconds())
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
