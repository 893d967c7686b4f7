package connection

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strconv"
)

// message is a WebSocket message from a node.
type message struct {
	isLeader bool
	replies  []reply
}

// reply is the response to one call on a WebSocket.
type reply struct {
	callNumber int64
	response   Response
	call       *Call // set by socket.dispatch; nil if the call was canceled
}

// appendCall appends r as one element of the JSON array that makes up a client message.
func appendCall(b []byte, n int64, r *Request) []byte {
	b = strconv.AppendInt(append(b, `{"n":`...), n, 10)
	b = append(append(append(b, `,"call":"`...), r.Path[len(pathPrefix):]...), `","body":`...)
	return append(r.AppendBody(b), '}')
}

// parse decodes text into m, replacing its contents. It does not retain text.
func (m *message) parse(text []byte) error {
	if m.scan(text) {
		return nil
	}
	return m.unmarshal(text)
}

func (m *message) unmarshal(text []byte) error {
	var parsed struct {
		Leader    bool
		Responses []struct {
			N      int64
			Status int
			Body   json.RawMessage
		}
	}
	if json.Unmarshal(text, &parsed) != nil || parsed.Responses == nil {
		return fmt.Errorf("%w: a message is not a list of responses", errMalformed)
	}
	m.isLeader, m.replies = parsed.Leader, m.replies[:0]
	for _, r := range parsed.Responses {
		m.replies = append(m.replies, reply{callNumber: r.N, response: ParseResponse(r.Status, r.Body)})
	}
	return nil
}

// scan is the fast path of parse. It accepts only the exact JSON layout that nodes produce, and returns false for anything else.
// With encoding/json alone, even in one pass, a lock cycle costs the client 20 to 40 % more CPU time.
func (m *message) scan(text []byte) bool {
	s := scanner{rest: text}
	m.replies = m.replies[:0]
	if m.isLeader = s.accept(`{"leader":true`); !m.isLeader {
		s.expect(`{"leader":false`)
	}
	s.expect(`,"responses":[`)
	for !s.hasFailed && !s.accept(`]}`) {
		if len(m.replies) > 0 {
			s.expect(`,`)
		}
		m.replies = append(m.replies, reply{callNumber: s.readNumber(`{"n":`), response: Response{Status: int(s.readNumber(`,"status":`))}})
		s.expect(`,"body":`)
		s.readBody(&m.replies[len(m.replies)-1].response)
		s.expect(`}`)
	}
	return !s.hasFailed && len(s.rest) == 0
}

type scanner struct {
	rest      []byte
	hasFailed bool
}

var releasedTrue = true

func (s *scanner) readBody(r *Response) {
	if lookahead := *s; s.hasFailed || lookahead.readCommonBody(r) {
		*s = lookahead
		return
	}
	var body json.RawMessage
	decoder := json.NewDecoder(bytes.NewReader(s.rest))
	s.hasFailed = decoder.Decode(&body) != nil
	*r, s.rest = ParseResponse(r.Status, body), s.rest[decoder.InputOffset():]
}

func (s *scanner) readCommonBody(r *Response) bool {
	switch {
	case s.accept(`{"released":true}`):
		r.Released = &releasedTrue
	case s.accept(`{"state":"held","locks":[`):
		for hasMore := true; hasMore && !s.hasFailed; hasMore = s.accept(`,`) {
			s.skipString(`{"name":"`)
			s.skipString(`,"mode":"`)
			token := s.readNumber(`,"token":"`)
			s.expect(`"}`)
			s.hasFailed = s.hasFailed || token == 0
			r.Tokens = append(r.Tokens, token)
		}
		r.State, r.TTL = "held", float64(s.readNumber(`],"ttl_ms":`))
		s.expect(`}`)
	case s.accept(`{"state":"waiting"`):
		r.State, r.Ahead, r.TTL = "waiting", int(s.readNumber(`,"ahead":`)), float64(s.readNumber(`,"ttl_ms":`))
		s.expect(`}`)
	default:
		return false
	}
	return !s.hasFailed
}

func (s *scanner) accept(text string) bool {
	if len(s.rest) < len(text) || string(s.rest[:len(text)]) != text {
		return false
	}
	s.rest = s.rest[len(text):]
	return true
}

func (s *scanner) expect(text string) {
	if !s.accept(text) {
		s.hasFailed = true
	}
}

// readNumber consumes prefix and a decimal number. It accepts at most 18 digits, which cannot overflow an int64.
func (s *scanner) readNumber(prefix string) (value int64) {
	s.expect(prefix)
	digits := 0
	for ; digits < len(s.rest) && s.rest[digits]-'0' <= 9; digits++ {
		value = value*10 + int64(s.rest[digits]-'0')
	}
	if digits == 0 || digits > 18 || digits > 1 && s.rest[0] == '0' {
		s.hasFailed = true
	}
	s.rest = s.rest[digits:]
	return value
}

// skipString consumes prefix, which must include the opening quote, and the rest of the string. It fails on escape sequences.
func (s *scanner) skipString(prefix string) {
	s.expect(prefix)
	length := 0
	for length < len(s.rest) && s.rest[length] >= ' ' && s.rest[length] != '"' && s.rest[length] != '\\' {
		length++
	}
	s.rest = s.rest[length:]
	s.expect(`"`)
}
