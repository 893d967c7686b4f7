package leasehold

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strconv"
)

// response is the body of a node's response to a hold or release request.
type response struct {
	State    string  `json:"state"`
	TTL      float64 `json:"ttl_ms"`
	Ahead    int     `json:"ahead"`
	Released *bool   `json:"released"`
	tokens   []int64 // in request order; nil if any token is missing or invalid

	// Details of why a hold was refused, lost or rejected.
	Reason    string   `json:"reason"`
	Note      string   `json:"note"`
	Message   string   `json:"message"`
	Name      string   `json:"name"`
	Holders   []Holder `json:"holders"`
	Waiters   int      `json:"waiters"`
	DelayLeft float64  `json:"delay_left_ms"`
	Cycle     []Wait   `json:"cycle"`
}

// parseResponse decodes a response body. It returns the zero value if the body is not a JSON object.
func parseResponse(body []byte) response {
	var parsed struct {
		response
		Locks []struct{ Token string }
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
