// The Go driver of tests/clients/speed. ../__init__.py describes its commands.
package main

import (
	"bufio"
	"fmt"
	"log"
	"os"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// A load is a set of callers that acquire and release locks until it is stopped.
type load struct {
	cycles     atomic.Int64
	holders    atomic.Int32 // of the hot lock
	isStopping atomic.Bool
	callers    sync.WaitGroup
	clients    []client
}

func start(arguments string) *load {
	var library, addresses, names, prefix string
	var callers, clients int
	must(fmt.Sscan(arguments, &library, &addresses, &callers, &clients, &names, &prefix))
	connect, ok := libraries[library]
	if !ok {
		log.Fatalf("unknown library %q", library)
	}
	l := new(load)
	for range clients {
		l.clients = append(l.clients, connect(strings.Split(addresses, ","), callers/clients))
	}
	for caller := range callers {
		l.callers.Go(func() {
			cycle, closeCaller := l.clients[caller%clients].newCaller()
			defer closeCaller()
			callerPrefix := fmt.Sprint(prefix, caller, "-")
			checkExclusion := l.checkExclusion
			for number := 0; !l.isStopping.Load(); number++ {
				if names == "hot" {
					cycle(prefix, checkExclusion)
				} else {
					cycle(callerPrefix+strconv.Itoa(number), func() {})
				}
				l.cycles.Add(1)
			}
		})
	}
	return l
}

// checkExclusion runs while the hot lock is held. It yields, so that a second holder gets to run.
func (l *load) checkExclusion() {
	if l.holders.Add(1) != 1 {
		log.Fatal("mutual exclusion is violated: two callers hold the lock")
	}
	runtime.Gosched()
	l.holders.Add(-1)
}

func (l *load) stop() {
	l.isStopping.Store(true)
	l.callers.Wait()
	for _, client := range l.clients {
		check(client.close())
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func main() {
	epoch := time.Now()
	current := new(load)
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		switch command, arguments, _ := strings.Cut(lines.Text(), " "); command {
		case "start":
			current = start(arguments)
		case "stop":
			current.stop()
		}
		fmt.Println(current.cycles.Load(), time.Since(epoch).Nanoseconds())
	}
}
