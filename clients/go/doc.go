// Package leasehold is a client for Leasehold, a distributed lock service. Its locks provide mutual exclusion across machines.
//
//	locks := leasehold.New(leasehold.FromEnv())
//	lock, err := locks.Acquire(ctx, "orders")
//	if err != nil {
//		return err
//	}
//	defer lock.Release()
//	return process(lock.Context(), lock.Token())
//
// A lock is renewed in the background until it is released. If it is lost, its context is canceled, so pass [Lock.Context] to all work
// that the lock protects. Send [Lock.Token] with each read and write, and have the storage reject any token lower than the highest
// it has seen. This is the only protection against a process that loses its lock while paused.
//
// [Locks.Do] and [Locks.Elect] handle acquiring and releasing, for one-off jobs and for leader election respectively. [Locks.Get],
// [Locks.Leader] and [Locks.Watch] observe locks without acquiring them. [Fake] replaces the cluster in unit tests.
package leasehold
