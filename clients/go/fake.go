package leasehold

import (
	"slices"
	"sync"

	"leasehold/internal/fake"
)

// Fake is an in-memory cluster for unit tests. Its clients are ordinary [*Locks] that open no sockets, so the code under test needs no
// interface. It supports all modes and options, queueing, reads and watches, and is safe for concurrent use.
//
// Unlike a real cluster, it has one namespace, no access control and no quotas. It runs in real time, and retains all events.
type Fake struct {
	cluster *fake.Cluster

	mu      sync.Mutex
	clients []*Locks
}

// NewFake returns a fake in which all locks are free.
func NewFake() *Fake { return &Fake{cluster: fake.New()} }

// Client returns a new client of the fake. The config's addresses, credentials and namespace are ignored.
func (f *Fake) Client(config Config) *Locks {
	config.Nodes, config.TLSCA, config.TokenFile, config.Token = nil, "", "", ""
	l := New(config)
	l.transport.UseInMemory(f.cluster)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.clients = append(f.clients, l)
	return l
}

// MakeBusy gives the lock to the owner "another-client" until free is called. Any current holders lose the lock.
func (f *Fake) MakeBusy(name string) (free func()) {
	lostIDs, free := f.cluster.Occupy(name, "another-client")
	f.deliverLosses(lostIDs)
	return free
}

// Lose force-releases all holders and reservations of the lock, and reports whether it had a holder. The holders' contexts are canceled
// before Lose returns.
func (f *Fake) Lose(name string) bool {
	lostIDs := f.cluster.ForceRelease(name)
	f.deliverLosses(lostIDs)
	return len(lostIDs) > 0
}

// Close closes all clients of the fake, and discards their locks without waiting for their work.
func (f *Fake) Close() {
	// Stop every client before any lock is discarded, so that no waiter is granted a lock whose work is still running.
	clients := f.allClients()
	for _, l := range clients {
		l.stop()
	}
	for _, l := range clients {
		held, ending := l.stop()
		for _, h := range held {
			h.Cancel() // its renewals would keep goroutines alive beyond the test
		}
		l.disconnect(append(ending, held...), nil) // the in-memory cluster confirms every release
		l.reporter.flush()
	}
}

func (f *Fake) allClients() []*Locks {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.clients)
}

// deliverLosses ends the given holds now, instead of when their loss polls return.
func (f *Fake) deliverLosses(ids []string) {
	for _, l := range f.allClients() {
		l.holds.Lose(ids)
	}
}
