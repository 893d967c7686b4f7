package main

import (
	"context"

	etcd "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"
)

func init() { libraries["etcd"] = connectEtcd }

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
