package connection

import (
	"crypto/tls"
	"errors"
	"net/http"
	"strings"
	"syscall"

	"leasehold/internal/selection"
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
	status   int // the HTTP status, if the failure is a response
}

// FailureOfResponse describes a response that is not the result of its call.
func FailureOfResponse(host string, response selection.Error) Failure {
	return Failure{Host: host, Message: response.String(), Severity: BadResponse, status: response.Status}
}

// FailureOfError describes an error of the transport.
func FailureOfError(host string, err error) Failure {
	message, severity := describe(err)
	return Failure{Host: host, Message: message, Severity: severity}
}

// FailureOfTimeout describes a request without a response.
func FailureOfTimeout(host string) Failure {
	return Failure{Host: host, Message: TimedOut, Severity: NoResponse}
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
	return strings.HasSuffix(f.Host, "/v1") && f.status == http.StatusNotFound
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

// describe returns the message and severity for an error of the transport. For common mistakes, the message suggests a fix.
func describe(err error) (string, Severity) {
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
	case errors.Is(err, errUnsolicited), errors.Is(err, errNotHTTP):
		return "this port does not serve HTTP (nodes serve HTTP on 7402 by default, and gRPC on 7400)", BadResponse
	}
	return err.Error(), NoConnection
}
