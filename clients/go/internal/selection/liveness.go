package selection

import "time"

// Action is the result of a liveness check.
type Action int

const (
	None Action = iota
	Ping
	Dead
)

// Liveness detects a connection that has gone silent, independently of any TTL.
type Liveness struct {
	roundTrip time.Duration // the shortest time to a response
	dueAt     time.Duration
	isPinged  bool
	waits     int // completed since the ping
}

// NewLiveness returns the state of an idle connection whose handshake took roundTrip.
func NewLiveness(roundTrip time.Duration) Liveness {
	return Liveness{roundTrip: roundTrip, dueAt: Never}
}

// DueAt returns when Check must be called next. It is Never while the connection is idle.
func (l *Liveness) DueAt() time.Duration { return l.dueAt }

// OnBusy starts the checks, because a request or a watch depends on the connection. It returns false if they are already running.
func (l *Liveness) OnBusy(now time.Duration) bool {
	if l.dueAt != Never {
		return false
	}
	l.dueAt, l.isPinged = now+silence, false
	return true
}

// OnMessage records any message. roundTrip is the time that a response in it took, or Never if it has none.
func (l *Liveness) OnMessage(now, roundTrip time.Duration) {
	l.roundTrip = min(l.roundTrip, roundTrip)
	if l.dueAt != Never {
		l.dueAt, l.isPinged = now+silence, false
	}
}

// Check returns what to do now. Each wait is measured from the previous check, so a paused client has time to read its messages.
func (l *Liveness) Check(now time.Duration, isBusy bool) Action {
	if !isBusy {
		l.dueAt = Never
	}
	if now < l.dueAt {
		return None
	}
	wait := pingWait + pingWaitRoundTrips*l.roundTrip
	wasPaused := now-l.dueAt > wait
	l.dueAt = now + wait
	if !l.isPinged {
		l.isPinged, l.waits = true, 0
		return Ping
	}
	if !wasPaused {
		l.waits++
	}
	if l.waits < pingWaits {
		return None
	}
	l.dueAt = Never
	return Dead
}
