// Package selection decides which node a client uses. It has no sockets, goroutines or clocks: the caller passes in the time and the
// events. All clients share its rules, which tests/vectors/selection/README.md specifies.
package selection

import (
	"math"
	"time"
)

// Never is later than any clock reading.
const Never = time.Duration(math.MaxInt64)

// The constants of tests/vectors/selection/constants.json.
const (
	silence            = 750 * time.Millisecond
	pingWait           = 250 * time.Millisecond
	pingWaitRoundTrips = 2
	pingWaits          = 2

	leaderCooldown    = 3 * time.Second
	searchBackoffMin  = time.Second
	searchBackoffMax  = 30 * time.Second
	ReconnectInterval = time.Second
	slowDownDefault   = time.Second
	slowDownMax       = 5 * time.Second

	ConnectTimeout    = 2500 * time.Millisecond
	UpgradeFallback   = time.Second
	UpgradeRetry      = 10 * time.Second
	Idle              = 15 * time.Second
	LookupIntervalMin = 500 * time.Millisecond
	LookupIntervalMax = time.Minute

	ReadTimeout = 2500 * time.Millisecond
	WatchPoll   = 3 * time.Second
	GapDelay    = 3 * time.Second
	Unreachable = 10 * time.Second
	TryLock     = 3 * time.Second
	ReleaseWait = 3 * time.Second
	Pause       = 100 * time.Millisecond
	PausesMax   = 3

	PendingReleasesMax    = 4096
	StartingHoldsMax      = 1024
	PlainStartingHoldsMax = 50
	LongPollsMax          = 100
	BatchBytesMax         = 64 << 10
)
