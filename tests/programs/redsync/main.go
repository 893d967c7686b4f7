// The Go libraries redsync and redislock, unchanged, over go-redis, on every node. LEASEHOLD_REDIS names the servers.
//
//	redsync behaviours   checks the documented behavior; prints each passed check, and exits at the first failure
//	redsync rejected     calls that a node rejects; a line for each that returned the error
//	redsync contend      workers on different nodes contend for few locks until standard input ends
//	redsync cycle        acquires and releases unused locks until standard input ends
//	redsync tls          the same libraries over TLS
package main

import (
	"os"
	"time"

	"github.com/bsm/redislock"
	"github.com/go-redsync/redsync/v4"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/redis/go-redis/v9"

	"leasehold.test/contend"
)

func main() {
	switch {
	case len(os.Args) == 2 && os.Args[1] == "behaviours":
		for _, address := range contend.Addresses() {
			for _, protocol := range []int{2, 3} {
				client := redis.NewClient(&redis.Options{Addr: address, Protocol: protocol, Password: contend.Password()})
				redsyncBehaviours(client, address, protocol)
				redislockBehaviours(client, address, protocol)
				contend.Check(client.Close() == nil, "the client does not close")
			}
		}
	case len(os.Args) == 2 && os.Args[1] == "rejected":
		client := redis.NewClient(&redis.Options{Addr: contend.Addresses()[0]})
		contend.Rejected("redsync", mutex(redsync.New(goredis.NewPool(client)), "a", 48*time.Hour).TryLock())
		_, err := redislock.New(client).Obtain(ctx, "a", 48*time.Hour, nil)
		contend.Rejected("redislock", err)
	case len(os.Args) == 2 && os.Args[1] == "contend":
		run()
	case len(os.Args) == 2 && os.Args[1] == "cycle":
		runCycles()
	case len(os.Args) == 2 && os.Args[1] == "tls":
		overTLS()
	default:
		contend.Check(false, "usage: redsync behaviours|rejected|contend|cycle|tls")
	}
}
