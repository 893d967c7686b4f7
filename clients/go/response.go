package leasehold

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
)

// response is the body of a node's response to a hold or release request.
type response struct {
	State    string         `json:"state"`
	TTL      float64        `json:"ttl_ms"`
	Ahead    int            `json:"ahead"`
	Released *bool          `json:"released"`
	tokens   []int64        // in request order; nil if any token is missing or invalid
	slots    map[string]int // by lock name; nil if no lock has a slot
	MinHold  float64        `json:"min_hold_ms"`

	// Details of why a hold was refused, lost or rejected.
	Reason      string   `json:"reason"`
	Note        string   `json:"note"`
	Message     string   `json:"message"`
	Name        string   `json:"name"`
	Holders     []Holder `json:"holders"`
	Waiters     int      `json:"waiters"`
	DelayLeft   float64  `json:"delay_left_ms"`
	MinHoldLeft float64  `json:"min_hold_left_ms"`
	Cycle       []Wait   `json:"cycle"`
}

// parseResponse decodes a response body. It returns the zero value if the body is not a JSON object.
func parseResponse(body []byte) response {
	var parsed struct {
		response
		Locks []struct {
			Name, Token string
			Slot        json.Number
		}
	}
	// Ignore fields of an unexpected type and keep the rest.
	var mismatch *json.UnmarshalTypeError
	if err := json.Unmarshal(body, &parsed); err != nil && !errors.As(err, &mismatch) {
		return response{}
	}
	for _, lock := range parsed.Locks {
		token, err := strconv.ParseInt(lock.Token, 10, 64)
		if err != nil || token <= 0 {
			parsed.tokens = nil
			break
		}
		parsed.tokens = append(parsed.tokens, token)
		if slot, err := strconv.Atoi(string(lock.Slot)); err == nil {
			if parsed.slots == nil {
				parsed.slots = map[string]int{}
			}
			parsed.slots[lock.Name] = slot
		}
	}
	return parsed.response
}

// isFinalStatus reports whether status is an error that every node would return, so that failing over is pointless.
func isFinalStatus(status int) bool {
	switch status {
	case http.StatusBadRequest, http.StatusUnauthorized, http.StatusForbidden, http.StatusMethodNotAllowed,
		http.StatusConflict,
		http.StatusRequestEntityTooLarge, http.StatusUnsupportedMediaType, http.StatusTooManyRequests:
		return true
	}
	return false
}

// isHealthy reports whether a healthy node could have sent this response.
func (r *response) isHealthy(status int) bool {
	if status == http.StatusOK {
		return r.State != "" || r.Released != nil
	}
	return isFinalStatus(status) && r.Reason != ""
}

// rejection returns the error for a rejected request. If the cluster is too old for the request, the message includes the remedy.
func (r *response) rejection(names ...string) *RejectedError {
	err := &RejectedError{Names: names, Reason: r.Reason, Message: r.Message}
	if r.Reason == reasonLevelTooLow || strings.Contains(r.Message, "not a known field") {
		err.Message += ": " + upgradeAdvice
	}
	return err
}

// describeFailure returns an error message for an unusable response.
func (r response) describeFailure(status int) string {
	switch {
	case r.Message != "":
		return fmt.Sprintf("%s (HTTP %d)", r.Message, status)
	case r.Reason != "":
		return fmt.Sprintf("%s (HTTP %d)", r.Reason, status)
	case status == http.StatusNotFound:
		return "HTTP 404: this is an older node, or not a Leasehold node"
	}
	return fmt.Sprintf("HTTP %d: this is not the HTTP port of a Leasehold node", status)
}
