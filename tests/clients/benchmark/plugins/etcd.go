package main

import (
	"context"
	"crypto/tls"
	"strings"
	"time"

	etcd "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"
)

func init() { libraries["etcd"], holders["etcd"] = connectEtcd, holdEtcd }

func connectEtcd(addresses []string, _ int) loadClient {
	connection := must(etcd.New(etcd.Config{Endpoints: addresses, Logger: zap.NewNop()}))
	newCaller := func() (cycleFunc, func()) {
		// Callers that shared a session would not exclude each other.
		session := must(concurrency.NewSession(connection))
		cycle := func(name string, work func()) {
			mutex := concurrency.NewMutex(session, "/"+name)
			check(mutex.Lock(context.Background()))
			work()
			check(mutex.Unlock(context.Background()))
		}
		return cycle, func() { check(session.Close()) }
	}
	return loadClient{newCaller, connection.Close}
}

func holdEtcd(addresses []string, name string, ttl time.Duration, held func()) error {
	// The keepalive is that of holdGrpc. Without one, the client never leaves a frozen node.
	config := etcd.Config{Endpoints: addresses, Logger: zap.NewNop(), DialKeepAliveTime: 10 * time.Second, DialKeepAliveTimeout: 2 * time.Second}
	if strings.HasPrefix(addresses[0], "https://") {
		config.TLS = &tls.Config{InsecureSkipVerify: true} // the benchmark's nodes sign their own certificates
	}
	connection, err := etcd.New(config)
	if err != nil {
		return err
	}
	session, err := concurrency.NewSession(connection, concurrency.WithTTL(int(ttl.Seconds())))
	if err != nil {
		return err
	}
	if err := concurrency.NewMutex(session, "/"+name).Lock(context.Background()); err != nil {
		return err
	}
	held()
	<-session.Done()
	return nil
}
