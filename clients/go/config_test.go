package leasehold

import (
	"encoding/binary"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"unicode/utf16"

	"leasehold/internal/connection"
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

func TestEndpointParsing(t *testing.T) {
	for address, want := range map[string]string{
		"10.0.0.1:7402":                       "http://10.0.0.1:7402",
		" locks.internal ":                    "http://locks.internal:7402",
		`;'HTTP://lock_1.internal.:81//', ""`: "http://lock_1.internal.:81",
		"[::1]":                               "http://[::1]:7402",
		"[::1]:80":                            "http://[::1]:80",
		"https://locks.internal/":             "https://locks.internal",
		"https://locks.internal/locks/":       "https://locks.internal/locks",
	} {
		nodes, err := Config{Nodes: []string{address}}.endpoints()
		if err != nil || len(nodes) != 1 || nodes[0].String() != want {
			t.Errorf("%q: %v, %v", address, nodes, err)
		}
	}
	if nodes, err := (Config{Nodes: []string{"a:1"}, TLSCA: "ca.pem"}).endpoints(); err != nil || nodes[0].Scheme != "https" {
		t.Errorf("with a certificate: %v, %v", nodes, err)
	}
}

func TestInvalidConfigReturnsDescriptiveError(t *testing.T) {
	file := filepath.Join(t.TempDir(), "empty")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for want, config := range map[string]Config{
		"no node address":                                    {Nodes: []string{" "}},
		`"ftp://a" is not a valid node address`:              {Nodes: []string{"ftp://a"}},
		`"a:b" is not a valid node address`:                  {Nodes: []string{"a:b"}},
		"contains a user name or password":                   {Nodes: []string{"http://bob:secret@a"}},
		"user name or password":                              {Nodes: []string{"http://bob:secret;x@a"}},
		"it has a query":                                     {Nodes: []string{"a?token=secret"}},
		"it has a fragment":                                  {Nodes: []string{"a#b"}},
		"not between 1 and 65535":                            {Nodes: []string{"a:1 b:65536"}},
		"would be sent to 10.0.0.1:7402 in plaintext":        {Nodes: []string{"10.0.0.1:7402"}, Token: "lht_x"},
		"the access token contains spaces":                   {Token: "lht_x y"},
		"TokenFile (LEASEHOLD_TOKEN_FILE): open ":            {TokenFile: file + "-not"},
		"TLSCA (LEASEHOLD_TLS_CA): open ":                    {TLSCA: file + "-not"},
		"TLSCA (LEASEHOLD_TLS_CA): " + file + " contains no": {TLSCA: file},
		"TTL 1ns is not between 100ms and 24h":               {TTL: 1},
	} {
		_, err := New(config).Acquire(testContext(t), "orders")
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("want %q, got %v", want, err)
		}
	}
}

func TestReadTextDecodesWindowsFiles(t *testing.T) {
	for _, text := range []string{"lht_x\r\n", "\ufefflht_x\r\n", "lht_x\r"} {
		var little, big []byte
		for _, unit := range utf16.Encode([]rune(text)) {
			little, big = binary.LittleEndian.AppendUint16(little, unit), binary.BigEndian.AppendUint16(big, unit)
		}
		for _, data := range []string{text, string(little), string(big)} {
			if got, err := connection.ReadText(writeTempFile(t, data)); got != "lht_x\n" {
				t.Errorf("%q: got %q, %v", data, got, err)
			}
		}
	}
}
