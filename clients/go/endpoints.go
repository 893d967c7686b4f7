package leasehold

import (
	"errors"
	"fmt"
	"net"
	"net/url"
	"strconv"
	"strings"
	"unicode"
)

const defaultPort = "7402"

// splitEndpoints splits a list of node addresses at commas, semicolons and whitespace, and strips quotes.
func splitEndpoints(list string) (entries []string) {
	for _, entry := range strings.FieldsFunc(list, func(c rune) bool { return c == ',' || c == ';' || unicode.IsSpace(c) }) {
		if entry = strings.Trim(entry, `"'`); entry != "" {
			entries = append(entries, entry)
		}
	}
	return entries
}

// endpoints returns the base URL of each node.
func (c Config) endpoints() ([]*url.URL, error) {
	if len(c.Nodes) == 0 {
		return []*url.URL{{Scheme: "http", Host: "127.0.0.1:" + defaultPort}}, nil
	}
	list := strings.Join(c.Nodes, ",")
	// Check before splitting: a password may contain a separator, and no part of it may appear in an error message.
	if strings.Contains(list, "@") {
		return nil, errors.New("leasehold: a node address contains a user name or password: set Token or TokenFile instead")
	}
	var nodes []*url.URL
	for _, entry := range splitEndpoints(list) {
		node, err := parseEndpoint(entry, c.TLSCA != "")
		if err != nil {
			if index := strings.IndexAny(entry, "?#"); index >= 0 {
				entry = entry[:index+1] + "…" // redact the query, which may contain a token
			}
			return nil, fmt.Errorf("leasehold: %q is not a valid node address: %w: use [http://|https://]HOST[:PORT][/PREFIX]", entry, err)
		}
		if (c.Token != "" || c.TokenFile != "") && node.Scheme != "https" && !isLoopback(node.Hostname()) {
			return nil, fmt.Errorf("leasehold: the access token would be sent to %s in plaintext: use https://, or set TLSCA (LEASEHOLD_TLS_CA)", node.Host)
		}
		nodes = append(nodes, node)
	}
	if len(nodes) == 0 {
		return nil, errors.New("leasehold: no node address: set Nodes or LEASEHOLD_HTTP")
	}
	return nodes, nil
}

func parseEndpoint(entry string, hasCA bool) (*url.URL, error) {
	entry = strings.TrimSuffix(entry, "#")
	scheme, rest, hasScheme := strings.Cut(entry, "://")
	if !hasScheme {
		scheme, rest = "http", entry
		if hasCA {
			scheme = "https"
		}
	}
	switch scheme = strings.ToLower(scheme); {
	case strings.Contains(entry, "?"):
		return nil, errors.New("it has a query")
	case strings.Contains(entry, "#"):
		return nil, errors.New("it has a fragment")
	case scheme != "http" && scheme != "https":
		return nil, fmt.Errorf("the scheme %q is not supported", scheme)
	}
	node, err := url.Parse(scheme + "://" + strings.TrimRight(rest, "/"))
	if err != nil {
		return nil, errors.Unwrap(err)
	}
	if node.Hostname() == "" {
		return nil, errors.New("it has no host")
	}
	if port, err := strconv.ParseUint(node.Port(), 10, 16); node.Port() != "" && (err != nil || port == 0) {
		return nil, errors.New("the port is not between 1 and 65535")
	}
	if node.Port() == "" && !hasScheme {
		node.Host = net.JoinHostPort(node.Hostname(), defaultPort)
	}
	return node, nil
}

func isLoopback(host string) bool {
	ip := net.ParseIP(host)
	return strings.EqualFold(strings.TrimSuffix(host, "."), "localhost") || ip != nil && ip.IsLoopback()
}
