package leasehold

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strconv"
)

// answer is what a node returns for a hold or a release.
type answer struct {
	State    string  `json:"state"`
	TTL      float64 `json:"ttl_ms"`
	Locks    []grant `json:"locks"`
	Ahead    int     `json:"ahead"`
	Released *bool   `json:"released"`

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

type grant struct {
	Name  string `json:"name"`
	Token string `json:"token"`
}

// parseAnswer returns the zero answer for a body that no node sends.
func parseAnswer(body []byte) answer {
	var parsed answer
	// A field of another type is left out, and the others count.
	var mismatch *json.UnmarshalTypeError
	if err := json.Unmarshal(body, &parsed); err != nil && !errors.As(err, &mismatch) {
		return answer{}
	}
	return parsed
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

// tokens returns the fencing tokens in the order of the request, or nil if one is missing.
func (a answer) tokens() []int64 {
	tokens := make([]int64, 0, len(a.Locks))
	for _, lock := range a.Locks {
		token, err := strconv.ParseInt(lock.Token, 10, 64)
		if err != nil || token <= 0 {
			return nil
		}
		tokens = append(tokens, token)
	}
	return tokens
}

// flaw says what is wrong with an answer that does not help.
func (a answer) flaw(status int) string {
	switch {
	case a.Message != "":
		return fmt.Sprintf("%s (HTTP %d)", a.Message, status)
	case a.Reason != "":
		return fmt.Sprintf("%s (HTTP %d)", a.Reason, status)
	case status == http.StatusNotFound:
		return "HTTP 404: this is an older node, or not a Leasehold node"
	}
	return fmt.Sprintf("HTTP %d: this is not the HTTP port of a Leasehold node", status)
}
