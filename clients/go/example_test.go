package leasehold_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"leasehold"
)

var (
	ctx   = context.Background()
	locks = leasehold.New(leasehold.FromEnv())
)

func process(ctx context.Context, token int64) error { return ctx.Err() }

func ExampleNew() {
	config := leasehold.FromEnv()
	config.Nodes = []string{"10.0.0.1:7402", "10.0.0.2:7402", "10.0.0.3:7402"}
	config.TTL = 10 * time.Second
	locks := leasehold.New(config)
	defer locks.Close()
}

func ExampleLocks_Acquire() {
	work := func(ctx context.Context) error {
		lock, err := locks.Acquire(ctx, "orders", leasehold.TTL(30*time.Second))
		if err != nil {
			return err
		}
		defer lock.Release()
		return process(lock.Context(), lock.Token())
	}
	if err := work(ctx); err != nil {
		log.Print(err)
	}
}

func ExampleLocks_Acquire_several() {
	lock, err := locks.Acquire(ctx, "stock", leasehold.And("prices", leasehold.Shared()), leasehold.And("printer", leasehold.Permits(1, 5)))
	if err != nil {
		log.Print(err)
		return
	}
	defer lock.Release()
	fmt.Println(lock.Tokens())
}

func ExampleLocks_TryAcquire() {
	lock, err := locks.TryAcquire(ctx, "orders")
	if held, ok := errors.AsType[*leasehold.HeldError](err); ok {
		fmt.Println(held.Holders, held.Waiters)
		return
	}
	if err != nil {
		log.Print(err)
		return
	}
	defer lock.Release()
}

func ExampleLocks_Do() {
	err := locks.Do(ctx, "orders", func(ctx context.Context) error {
		return process(ctx, leasehold.FromContext(ctx).Token())
	})
	if errors.Is(err, leasehold.ErrLost) {
		log.Print("somebody else may have processed the orders, too: ", err)
	}
}

func ExampleLocks_Elect() {
	err := locks.Elect(ctx, "scheduler", func(ctx context.Context) error {
		log.Print("leading")
		<-ctx.Done() // leadership was lost, or the program is shutting down
		return ctx.Err()
	})
	log.Print(err)
}

// A partial transfer must be rolled back even if the lock is lost.
func ExampleLock_Context() {
	transfer := func(ctx context.Context, token int64) error { return nil }
	undo := func(ctx context.Context, token int64) error { return nil }
	lock, err := locks.Acquire(ctx, "accounts")
	if err != nil {
		log.Print(err)
		return
	}
	defer lock.Release()
	if err := transfer(lock.Context(), lock.Token()); err != nil {
		// The lock may have a new holder by now, so the storage must check the token.
		err = undo(context.WithoutCancel(lock.Context()), lock.Token())
		log.Print(err)
	}
}
