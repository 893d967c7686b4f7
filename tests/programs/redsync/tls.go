package main

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"time"

	"github.com/go-redsync/redsync/v4"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/redis/go-redis/v9"

	"leasehold.test/contend"
)

// overTLS trusts the certificate that LEASEHOLD_TLS_CA names.
func overTLS() {
	pem, err := os.ReadFile(os.Getenv("LEASEHOLD_TLS_CA"))
	contend.Check(err == nil, "the certificate is there: %v", err)
	roots := x509.NewCertPool()
	contend.Check(roots.AppendCertsFromPEM(pem), "Go reads the certificate")
	for _, address := range contend.Addresses() {
		client := redis.NewClient(&redis.Options{Addr: address, TLSConfig: &tls.Config{RootCAs: roots}})
		rs, name := redsync.New(goredis.NewPool(client)), contend.Fresh("redsync-tls")
		mine, other := mutex(rs, name, 30*time.Second), mutex(rs, name, 30*time.Second)
		err := mine.TryLock()
		contend.Check(err == nil, "a free lock is taken: %v", err)
		contend.Check(other.TryLock() != nil, "a held lock is taken by another")
		ok, err := mine.Unlock()
		contend.Check(ok && err == nil, "the holder unlocks: %v", err)
		contend.Check(client.Close() == nil, "the client does not close")
		fmt.Printf("redsync %s: over TLS one holds and another does not\n", address)
	}
}
