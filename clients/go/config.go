package leasehold

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log/slog"
	"os"
	"strconv"
	"strings"
	"time"
)

// Config says where the cluster is, and what its locks have in common. The zero value is for a node on this machine, such as
// that of `leasehold dev`.
type Config struct {
	// Nodes are the HTTP addresses of all nodes, each as [http://|https://]HOST[:PORT][/PREFIX]. The client prefers the leader, and
	// uses the others if it fails. An element may list several addresses, separated by commas, semicolons or white space.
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

const defaultTTL = 30 * time.Second

// FromEnv returns the settings that all clients of Leasehold read from the environment: LEASEHOLD_HTTP, the nodes with commas
// between them, LEASEHOLD_TLS_CA, LEASEHOLD_TOKEN_FILE or LEASEHOLD_TOKEN, and LEASEHOLD_NAMESPACE.
func FromEnv() Config {
	config := Config{
		TLSCA:     readEnv("LEASEHOLD_TLS_CA"),
		TokenFile: readEnv("LEASEHOLD_TOKEN_FILE"),
		Namespace: readEnv("LEASEHOLD_NAMESPACE"),
	}
	if nodes := readEnv("LEASEHOLD_HTTP"); nodes != "" {
		if config.Nodes = splitEndpoints(nodes); len(config.Nodes) == 0 {
			config.Nodes = []string{nodes} // New rejects it, instead of using the default address
		}
	}
	// `leasehold lock` sets the same variable to a fencing token, for the command that it runs.
	if token := readEnv("LEASEHOLD_TOKEN"); strings.HasPrefix(token, "lht_") {
		config.Token = token
	}
	return config
}

// variable returns a variable without the quotes and spaces that some env files leave around it.
func readEnv(name string) string {
	return strings.Trim(os.Getenv(name), "\"' \t\r\n")
}

func (c Config) tlsConfig() (*tls.Config, error) {
	if c.TLSCA == "" {
		return nil, nil
	}
	pem, err := readText(c.TLSCA)
	if err != nil {
		return nil, fmt.Errorf("leasehold: TLSCA (LEASEHOLD_TLS_CA): %w", err)
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM([]byte(pem)) {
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
