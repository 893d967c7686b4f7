package connection

import (
	"crypto/tls"
	"errors"
	"strings"
	"syscall"
)

// Severity ranks failures by how informative they are, from least to most.
type Severity int

const (
	NoConnection Severity = iota
	NoResponse
	BadResponse
)

// Failure describes a failed request for an error message.
type Failure struct {
	Host     string
	Message  string
	Severity Severity
}

// TimedOut is the message of a request without a response.
const TimedOut = "request timed out"

// Merge keeps the more informative of the two failures, or the newer one.
func (f *Failure) Merge(newer Failure) {
	if newer.Severity >= f.Severity {
		*f = newer
	}
}

func (f Failure) hasDoubledPrefix() bool {
	return strings.HasSuffix(f.Host, "/v1") && strings.Contains(f.Message, "HTTP 404")
}

func (f Failure) String() string {
	switch {
	case f.Message == "":
		return TimedOut
	case f.hasDoubledPrefix():
		return f.Host + ": HTTP 404: remove /v1 from the address, because the client adds it"
	}
	return f.Host + ": " + f.Message
}

// Describe returns the message and severity for an error of the transport. For common mistakes, the message suggests a fix.
func Describe(err error) (string, Severity) {
	var certErr *tls.CertificateVerificationError
	switch {
	case errors.Is(err, syscall.ECONNREFUSED):
		return "connection refused: is the node running? (set LEASEHOLD_HTTP to the nodes' HTTP addresses)", NoConnection
	case errors.As(err, &certErr):
		return err.Error() + " (set LEASEHOLD_TLS_CA to a file with the output of `leasehold secret ca`)", BadResponse
	case errors.Is(err, errSilent):
		return err.Error(), NoResponse
	case errors.Is(err, errMalformed), errors.As(err, new(pingError)):
		return err.Error(), BadResponse
	case errors.Is(err, errUnsolicited), strings.Contains(err.Error(), "malformed HTTP response"):
		return "this port does not serve HTTP (nodes serve HTTP on 7402 by default, and gRPC on 7400)", BadResponse
	}
	return err.Error(), NoConnection
}
