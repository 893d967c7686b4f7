package leasehold

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strconv"
)

// response is what a node returns for a hold or a release.
type response struct {
	State    string  `json:"state"`
	TTL      float64 `json:"ttl_ms"`
	Ahead    int     `json:"ahead"`
	Released *bool   `json:"released"`
	tokens   []int64 // in the order of the request; nil if one is missing

	// Why a hold was refused, lost or rejected.
	Reason    string   `json:"reason"`
	Note      string   `json:"note"`
	Message   string   `json:"message"`
	Name      string   `json:"name"`
	Holders   []Holder `json:"holders"`
	Waiters   int      `json:"waiters"`
	DelayLeft float64  `json:"delay_left_ms"`
	Cycle     []Wait   `json:"cycle"`
}

// parseResponse returns the zero response for a body that no node sends.
func parseResponse(body []byte) response {
	var parsed struct {
		response
		Locks []struct{ Token string }
	}
	// A field of another type is left out, and the others count.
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
	}
	return parsed.response
}

// isFinalStatus reports whether every node would answer the same.
func isFinalStatus(status int) bool {
	switch status {
	case http.StatusBadRequest, http.StatusUnauthorized, http.StatusForbidden, http.StatusMethodNotAllowed,
		http.StatusConflict,
		http.StatusRequestEntityTooLarge, http.StatusUnsupportedMediaType, http.StatusTooManyRequests:
		return true
	}
	return false
}

// isHealthy reports whether a working node could have sent the response.
func (r *response) isHealthy(status int) bool {
	if status == http.StatusOK {
		return r.State != "" || r.Released != nil
	}
	return isFinalStatus(status) && r.Reason != ""
}

// flaw says what is wrong with an answer that does not help.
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
