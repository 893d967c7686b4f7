//go:build !linux

package hold

import "time"

// SystemClock returns a monotonic clock that keeps running during suspend.
func SystemClock() func() time.Duration {
	return newSuspendClock(readClocks).now
}
