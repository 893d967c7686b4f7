package hold

import (
	"syscall"
	"time"
	"unsafe"
)

const clockBoottime = 7 // CLOCK_BOOTTIME

// SystemClock returns a monotonic clock that keeps running during suspend.
func SystemClock() func() time.Duration {
	if _, ok := boottime(); !ok { // a sandbox may block the system call
		return newSuspendClock(readClocks).now
	}
	return func() time.Duration {
		now, _ := boottime()
		return now
	}
}

func boottime() (time.Duration, bool) {
	var now syscall.Timespec
	_, _, errno := syscall.RawSyscall(syscall.SYS_CLOCK_GETTIME, clockBoottime, uintptr(unsafe.Pointer(&now)), 0)
	return time.Duration(now.Nano()), errno == 0
}
