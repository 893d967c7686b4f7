package leasehold

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/url"
	"os"
	"strconv"
	"strings"
	"time"
)

// Config says where the cluster is, and what its locks have in common. The zero value is for a node on this machine, such as
// that of `leasehold dev`.
type Config struct {
	// Nodes are the HTTP addresses of all nodes: 10.0.0.1:7402, http://… or https://…. If one fails, the others are asked.
	Nodes []string
	// TLSCA is a file with the certificate of the cluster, as `leasehold secret ca` prints it. With it, TLS is the default.
	TLSCA string
	// TokenFile has the access token that `leasehold access grant` prints. If the token is replaced there, the client notices.
	// A token is only sent over TLS, or to this machine.
	TokenFile string
	// Token is the access token itself. TokenFile has precedence.
	Token string
	// Namespace of the locks. The default is "default".
	Namespace string
	// Owner is shown to others. The default is user@host:pid.
	Owner string
	// TTL is how long locks stay held after a crash. The default is 30 s. See [TTL].
	TTL time.Duration
	// Logger gets lost locks, changes of leadership and trouble with nodes. The default is none.
	Logger *slog.Logger
}

const (
	defaultPort = "7402"
	defaultTTL  = 30 * time.Second
)

// FromEnv returns the settings that all clients of Leasehold read from the environment: LEASEHOLD_HTTP, the nodes with commas
// between them, LEASEHOLD_TLS_CA, LEASEHOLD_TOKEN_FILE or LEASEHOLD_TOKEN, and LEASEHOLD_NAMESPACE.
func FromEnv() Config {
	config := Config{
		TLSCA:     variable("LEASEHOLD_TLS_CA"),
		TokenFile: variable("LEASEHOLD_TOKEN_FILE"),
		Namespace: variable("LEASEHOLD_NAMESPACE"),
	}
	if nodes := variable("LEASEHOLD_HTTP"); nodes != "" {
		config.Nodes = strings.Split(nodes, ",")
	}
	// `leasehold lock` sets the same variable to a fencing token, for the command that it runs.
	if token := variable("LEASEHOLD_TOKEN"); strings.HasPrefix(token, "lht_") {
		config.Token = token
	}
	return config
}

// variable returns a variable without the quotes and spaces that some env files leave around it.
func variable(name string) string {
	return strings.Trim(os.Getenv(name), "\"' \t\r\n")
}

// endpoints returns the start of each node's URLs.
func (c Config) endpoints() ([]*url.URL, error) {
	var nodes []*url.URL
	for _, address := range c.Nodes {
		if address = strings.TrimSpace(address); address == "" {
			continue
		}
		node, err := parseNode(address, c.TLSCA != "")
		if err != nil {
			return nil, err
		}
		if c.hasToken() && node.Scheme != "https" && !isLocal(node.Hostname()) {
			return nil, fmt.Errorf("leasehold: the access token would be sent to %s in plaintext: use https://, or set TLSCA (LEASEHOLD_TLS_CA)", node.Host)
		}
		nodes = append(nodes, node)
	}
	if len(c.Nodes) == 0 {
		return []*url.URL{{Scheme: "http", Host: "127.0.0.1:" + defaultPort}}, nil
	}
	if len(nodes) == 0 {
		return nil, errors.New("leasehold: no node address: set Nodes or LEASEHOLD_HTTP")
	}
	return nodes, nil
}

func (c Config) hasToken() bool { return c.Token != "" || c.TokenFile != "" }

func parseNode(address string, isEncrypted bool) (*url.URL, error) {
	scheme, rest, hasScheme := strings.Cut(address, "://")
	if !hasScheme {
		scheme, rest = "http", address
		if isEncrypted {
			scheme = "https"
		}
	}
	node, err := url.Parse(scheme + "://" + rest)
	// The address is not shown if it may have a password in it.
	switch {
	case strings.Contains(rest, "@"):
		return nil, errors.New("leasehold: a node address contains a user name or password: set Token or TokenFile instead")
	case err != nil || scheme != "http" && scheme != "https" || node.Hostname() == "" || node.RawQuery != "" || node.Fragment != "":
		return nil, fmt.Errorf("leasehold: %q is not a valid node address: use HOST:PORT, http://… or https://…", address)
	}
	if node.Port() == "" && !hasScheme {
		node.Host = net.JoinHostPort(node.Hostname(), defaultPort)
	}
	node.Path = strings.TrimRight(node.Path, "/")
	return node, nil
}

func isLocal(host string) bool {
	ip := net.ParseIP(host)
	return host == "localhost" || ip != nil && ip.IsLoopback()
}

func (c Config) tls() (*tls.Config, error) {
	if c.TLSCA == "" {
		return nil, nil
	}
	pem, err := os.ReadFile(c.TLSCA)
	if err != nil {
		return nil, fmt.Errorf("leasehold: TLSCA (LEASEHOLD_TLS_CA): %w", err)
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(pem) {
		return nil, fmt.Errorf("leasehold: TLSCA (LEASEHOLD_TLS_CA): %s contains no certificate", c.TLSCA)
	}
	return &tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS12}, nil
}

func defaultOwner() string {
	user := os.Getenv("USER")
	if user == "" {
		user = os.Getenv("USERNAME")
	}
	if user == "" {
		user = "uid" + strconv.Itoa(os.Getuid())
	}
	host, err := os.Hostname()
	if err != nil {
		host = "localhost"
	}
	return fmt.Sprintf("%s@%s:%d", user, host, os.Getpid())
}
