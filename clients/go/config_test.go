package leasehold

import (
	"os"
	"path/filepath"
	"testing"
)

func TestFromEnvReadsStandardVariables(t *testing.T) {
	t.Setenv("LEASEHOLD_HTTP", ` "10.0.0.1:7402,10.0.0.2:7402" `)
	t.Setenv("LEASEHOLD_TLS_CA", "ca.pem")
	t.Setenv("LEASEHOLD_TOKEN_FILE", "billing.token")
	t.Setenv("LEASEHOLD_NAMESPACE", "billing")
	for token, want := range map[string]string{"lht_secret": "lht_secret", "1000000000000001": ""} {
		t.Setenv("LEASEHOLD_TOKEN", token)
		got := FromEnv()
		wantEqual(t, got, Config{
			Nodes: []string{"10.0.0.1:7402", "10.0.0.2:7402"}, TLSCA: "ca.pem", TokenFile: "billing.token", Token: want, Namespace: "billing",
		})
	}
}

func TestHTTPSAddressKeepsItsDefaultPort(t *testing.T) {
	nodes, err := Config{Nodes: []string{"https://locks.internal/"}}.endpoints()
	must(t, err)
	wantEqual(t, nodes[0].String(), "https://locks.internal")
}

func TestInvalidConfigReturnsDescriptiveError(t *testing.T) {
	file := filepath.Join(t.TempDir(), "empty")
	must(t, os.WriteFile(file, nil, 0o600))
	for want, config := range map[string]Config{
		"no node address": {Nodes: []string{" "}},
		"would be sent to 10.0.0.1:7402 in plaintext":        {Nodes: []string{"10.0.0.1:7402"}, Token: "lht_x"},
		"the access token contains spaces":                   {Token: "lht_x y"},
		"TokenFile (LEASEHOLD_TOKEN_FILE): open ":            {TokenFile: file + "-not"},
		"TLSCA (LEASEHOLD_TLS_CA): open ":                    {TLSCA: file + "-not"},
		"TLSCA (LEASEHOLD_TLS_CA): " + file + " contains no": {TLSCA: file},
		"TOKEN_FILE): /dev/zero is larger than 16 MiB":       {TokenFile: "/dev/zero"},
		"TLS_CA): /dev/zero is larger than 16 MiB":           {TLSCA: "/dev/zero"},
		"TTL 1ns is less than 100ms":                         {TTL: 1},
	} {
		wantMessage(t, errorOf(New(config).Acquire(testContext(t), "orders")), want)
	}
}
