package connection

import (
	"encoding/json"
	"errors"
	"net/http"
	"strconv"
	"time"

	"leasehold/internal/selection"
)

// Response is the response to a hold or release request.
type Response struct {
	Status int `json:"-"`

	State    string           `json:"state"`
	TTL      float64          `json:"ttl_ms"`
	Ahead    int              `json:"ahead"`
	Released *bool            `json:"released"`
	Tokens   []int64          `json:"-"` // in request order; nil if any token is missing or invalid
	Slots    map[string][]int `json:"-"` // by lock name; nil if no lock has a slot

	// Details of why a hold was refused, lost or rejected.
	Reason  string `json:"reason"`
	Note    string `json:"note"`
	Message string `json:"message"`
	Name    string `json:"name"`
	Holders []struct {
		Owner, Metadata string
		Token           int64 `json:",string"`
	}
	Waiters     int     `json:"waiters"`
	DelayLeft   float64 `json:"delay_left_ms"`
	MinHoldLeft float64 `json:"min_hold_left_ms"`
	Cycle       []struct {
		Owner    string
		WaitsFor string `json:"waits_for"`
	}
	RetryAfter       float64 `json:"retry_after_ms"`
	retryAfterHeader string
}

// ParseResponse decodes a response. Only its status is set if the body is not a JSON object.
func ParseResponse(status int, body []byte) Response {
	var parsed struct {
		Response
		Locks []struct {
			Name, Token string
			Slot        json.Number
			Slots       []int
		}
	}
	// Ignore fields of an unexpected type and keep the rest.
	var mismatch *json.UnmarshalTypeError
	if err := json.Unmarshal(body, &parsed); err != nil && !errors.As(err, &mismatch) {
		return Response{Status: status}
	}
	parsed.Status = status
	for _, lock := range parsed.Locks {
		token, err := strconv.ParseInt(lock.Token, 10, 64)
		if err != nil || token <= 0 {
			parsed.Tokens = nil
			break
		}
		parsed.Tokens = append(parsed.Tokens, token)
		if slot, err := strconv.Atoi(string(lock.Slot)); err == nil {
			lock.Slots = []int{slot} // a node of 0.7.0 sends only this field
		}
		if len(lock.Slots) > 0 {
			if parsed.Slots == nil {
				parsed.Slots = map[string][]int{}
			}
			parsed.Slots[lock.Name] = lock.Slots
		}
	}
	return parsed.Response
}

func (r *Response) isResult() bool {
	isHoldResult := r.State == "held" && r.Tokens != nil || r.State == "waiting" || r.State == "lost" || r.State == "refused"
	return r.Status == http.StatusOK && (isHoldResult || r.Released != nil)
}

// Error returns the fields that matter if the response is not the result of the call.
func (r *Response) Error() selection.Error {
	return selection.Error{
		Status: r.Status, Reason: r.Reason, Message: r.Message, RetryAfter: Milliseconds(r.RetryAfter), RetryAfterHeader: r.retryAfterHeader,
	}
}

// Milliseconds converts a JSON number to a duration.
func Milliseconds(count float64) time.Duration { return time.Duration(count) * time.Millisecond }
