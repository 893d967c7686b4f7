package leasehold

import (
	"context"
	"encoding/hex"
	"encoding/json"
	"slices"
	"time"

	"leasehold/internal/connection"
)

// LockInfo is a snapshot of a lock. It may be out of date by the time it is returned, so it is no substitute for acquiring the lock.
type LockInfo struct {
	Name string
	// Holders lists up to 1,000 holders, and HolderCount is their total number.
	Holders     []HolderInfo
	HolderCount int
	// Waiters is the length of the queue.
	Waiters      int
	Reservations []Reservation
	// DelayLeft is the remaining [LockDelay].
	DelayLeft time.Duration
}

// IsHeld reports whether the lock has a holder.
func (i LockInfo) IsHeld() bool { return len(i.Holders) > 0 }

// IsFree reports whether the lock has no holder, waiter, reservation or lock delay.
func (i LockInfo) IsFree() bool {
	return !i.IsHeld() && i.Waiters == 0 && len(i.Reservations) == 0 && i.DelayLeft == 0
}

// Grant holds the fields that holders and reservations have in common.
type Grant struct {
	Owner string
	// Token is the fencing token.
	Token int64 `json:",string"`
	// Mode is "exclusive", "shared" or "permits".
	Mode string
	// Permits and Limit are 0 unless the mode is "permits".
	Permits, Limit int
	// Slot is nil unless the grant is exactly one permit. See [Lock.Slot].
	Slot *int

	slots *[]int // a pointer, so that Grant is comparable
}

// Slots returns the slot of each permit. See [Lock.Slots].
func (g Grant) Slots() []int {
	switch {
	case g.Slot != nil:
		return []int{*g.Slot}
	case g.slots != nil:
		return slices.Clone(*g.slots)
	}
	return nil
}

// HolderInfo describes a holder of a lock, or the leader of an election.
type HolderInfo struct {
	Grant
	// Value, Metadata and MinHold are set by the options of the same names.
	Value, Metadata string
	MinHold         time.Duration
	// HeldFor is the time since the grant, and Remaining the time until it expires unless it is renewed.
	HeldFor, Remaining time.Duration
}

// Reservation keeps a lock unavailable after a grant has ended, for the rest of its [MinHold].
type Reservation struct {
	Grant
	Remaining time.Duration
}

// Get returns the current state of a lock. The read is linearizable. If no node responds for 10 s, the error matches [ErrUnavailable].
func (l *Locks) Get(ctx context.Context, name string) (LockInfo, error) {
	lock, err := read[lockJSON](ctx, l, lockPath, query{Name: name})
	return lock.info(), err
}

// List returns the locks in use whose names start with prefix, sorted by name. A long list is read in pages, so it is not one snapshot.
func (l *Locks) List(ctx context.Context, prefix string) ([]LockInfo, error) {
	var locks []LockInfo
	for q := (query{Prefix: &prefix, PageSize: pageSize}); ; {
		page, err := read[pageJSON](ctx, l, locksPath, q)
		if err != nil {
			return nil, err
		}
		for _, lock := range page.Locks {
			locks = append(locks, lock.info())
		}
		if q.PageToken = page.NextPageToken; q.PageToken == "" {
			return locks, nil
		}
	}
}

// Leader returns the exclusive holder of a lock, or nil if there is none. It does not campaign.
func (l *Locks) Leader(ctx context.Context, name string) (*HolderInfo, error) {
	info, err := l.Get(ctx, name)
	return info.leader(), err
}

func (i LockInfo) leader() *HolderInfo {
	if i.IsHeld() && i.Holders[0].Mode == "exclusive" {
		return &i.Holders[0]
	}
	return nil
}

type pageJSON struct {
	Locks         []lockJSON
	NextPageToken string `json:"next_page_token"`
}

func (p pageJSON) isComplete() bool { return p.Locks != nil }

type lockJSON struct {
	Name                  string
	Revision              json.Number
	HolderCount           int     `json:"holder_count"`
	WaiterCount           int     `json:"waiter_count"`
	DelayLeft             float64 `json:"delay_left_ms"`
	Holders, Reservations []struct {
		Grant
		Slots           *[]int
		Value, Metadata string
		ValueHex        string  `json:"value_hex"`
		MinHold         float64 `json:"min_hold_ms"`
		Held            float64 `json:"held_ms"`
		Left            float64 `json:"left_ms"`
	}
}

func (j lockJSON) isComplete() bool { return j.Holders != nil && j.Revision != "" }

func (j lockJSON) info() LockInfo {
	info := LockInfo{Name: j.Name, HolderCount: j.HolderCount, Waiters: j.WaiterCount, DelayLeft: connection.Milliseconds(j.DelayLeft)}
	for _, h := range j.Holders {
		h.slots = h.Slots
		info.Holders = append(info.Holders, HolderInfo{
			Grant: h.Grant, Value: decodeValue(h.Value, h.ValueHex), Metadata: h.Metadata,
			MinHold: connection.Milliseconds(h.MinHold), HeldFor: connection.Milliseconds(h.Held), Remaining: connection.Milliseconds(h.Left),
		})
	}
	for _, r := range j.Reservations {
		r.slots = r.Slots
		info.Reservations = append(info.Reservations, Reservation{r.Grant, connection.Milliseconds(r.Left)})
	}
	return info
}

// decodeValue returns the bytes of a value, which nodes send in hexadecimal if it is not valid UTF-8.
func decodeValue(text, hexDigits string) string {
	if value, err := hex.DecodeString(hexDigits); err == nil && len(value) > 0 {
		return string(value)
	}
	return text
}
