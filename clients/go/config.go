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

	"leasehold/internal/connection"
)

// Config holds the cluster's addresses, the credentials, and the defaults for all locks. The zero value connects to a node on localhost,
// such as the one that `leasehold dev` starts.
type Config struct {
	// Nodes lists the HTTP addresses of all nodes, each as [http://|https://]HOST[:PORT][/PREFIX]. The client prefers the leader and
	// fails over to the other nodes. An element may contain several addresses, separated by commas, semicolons or whitespace. One host
	// name with the addresses of all nodes also works.
	Nodes []string
	// TLSCA is the path of the cluster's CA certificate, as printed by `leasehold secret ca`. If it is set, addresses without a scheme
	// use TLS.
	TLSCA string
	// TokenFile is the path of a file that contains the access token printed by `leasehold access grant`. The client rereads the file
	// when the token is rejected, so tokens can be rotated without a restart. A token is only sent over TLS or to localhost.
	TokenFile string
	// Token is the access token. It is ignored if TokenFile is set.
	Token string
	// Namespace is the namespace of all locks. The default is "default".
	Namespace string
	// Owner identifies this client to other clients and to operators. The default is user@host:pid.
	Owner string
	// TTL is how long locks stay held after a crash. The default is 30 s. See [TTL].
	TTL time.Duration
	// Logger receives messages about lost locks, leadership changes, failed requests, and waits for a lock that this client holds. If it
	// is nil, nothing is logged.
	Logger *slog.Logger
	// OnLock, if set, is called once when an acquire ends and once when a held lock ends. Re-entries are not reported. The calls are made
	// in order on a separate goroutine, so a hook that blocks or panics does not affect any lock. If 16,384 reports are pending, further
	// ones are dropped. [Locks.Close] waits up to 1 s for pending reports.
	OnLock func(LockReport)
}

const defaultTTL = 30 * time.Second

// FromEnv builds a Config from the environment variables that all Leasehold clients use: LEASEHOLD_HTTP (comma-separated node addresses),
// LEASEHOLD_TLS_CA, LEASEHOLD_TOKEN_FILE or LEASEHOLD_TOKEN, and LEASEHOLD_NAMESPACE.
func FromEnv() Config {
	config := Config{
		TLSCA:     readEnv("LEASEHOLD_TLS_CA"),
		TokenFile: readEnv("LEASEHOLD_TOKEN_FILE"),
		Namespace: readEnv("LEASEHOLD_NAMESPACE"),
	}
	if nodes := readEnv("LEASEHOLD_HTTP"); nodes != "" {
		if config.Nodes = splitEndpoints(nodes); len(config.Nodes) == 0 {
			config.Nodes = []string{nodes} // keep the invalid value, so that it fails validation instead of selecting the default address
		}
	}
	// Check the prefix, because `leasehold lock` uses the same variable to pass a fencing token to its child process.
	if token := readEnv("LEASEHOLD_TOKEN"); strings.HasPrefix(token, "lht_") {
		config.Token = token
	}
	return config
}

// readEnv returns an environment variable, stripped of the surrounding quotes and whitespace that some env files leave in.
func readEnv(name string) string {
	return strings.Trim(os.Getenv(name), "\"' \t\r\n")
}

func (c Config) tlsConfig() (*tls.Config, error) {
	if c.TLSCA == "" {
		return nil, nil
	}
	pem, err := connection.ReadText(c.TLSCA)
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
