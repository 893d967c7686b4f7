package selection

import (
	"encoding/json"
	"os"
	"reflect"
	"testing"
	"time"

	"leasehold/internal/checkout"
)

const ms = time.Millisecond

func load[T any](t *testing.T, name string) (vectors T) {
	text, err := os.ReadFile(checkout.Path(t, "tests/vectors/selection/"+name))
	if err == nil {
		err = json.Unmarshal(text, &vectors)
	}
	if err != nil {
		t.Fatal(err)
	}
	return vectors
}

type script[S any] struct {
	What  string
	Steps []S
}

func TestConstants(t *testing.T) {
	got := map[string]time.Duration{
		"silence_ms": silence / ms, "ping_wait_ms": pingWait / ms, "ping_wait_round_trips": pingWaitRoundTrips, "ping_waits": pingWaits,
		"leader_cooldown_ms": leaderCooldown / ms, "search_backoff_min_ms": searchBackoffMin / ms, "search_backoff_max_ms": searchBackoffMax / ms,
		"reconnect_interval_ms": ReconnectInterval / ms, "slow_down_default_ms": slowDownDefault / ms, "slow_down_max_ms": slowDownMax / ms,
		"connect_timeout_ms": ConnectTimeout / ms, "upgrade_fallback_ms": UpgradeFallback / ms, "upgrade_retry_ms": UpgradeRetry / ms,
		"idle_ms": Idle / ms, "lookup_interval_min_ms": LookupIntervalMin / ms, "lookup_interval_max_ms": LookupIntervalMax / ms,
		"read_timeout_ms": ReadTimeout / ms, "watch_poll_ms": WatchPoll / ms, "gap_delay_ms": GapDelay / ms, "unreachable_ms": Unreachable / ms,
		"try_lock_ms": TryLock / ms, "release_wait_ms": ReleaseWait / ms, "pending_releases_max": PendingReleasesMax,
		"pause_ms": Pause / ms, "pauses_max": PausesMax,
		"starting_holds_max": StartingHoldsMax, "plain_starting_holds_max": PlainStartingHoldsMax, "long_polls_max": LongPollsMax,
		"batch_bytes_max": BatchBytesMax,
	}
	if want := load[map[string]time.Duration](t, "constants.json"); !reflect.DeepEqual(got, want) {
		t.Fatalf("got %v, want %v", got, want)
	}
}

func TestPool(t *testing.T) {
	type step struct {
		At, Since                        time.Duration
		Do, Address                      string
		Addresses, Removed, Added, Order []string
		Leader, Reconnect, Search        bool
		Delay                            time.Duration  `json:"delay_ms"`
		NotBefore                        *time.Duration `json:"not_before"`
	}
	for _, vector := range load[[]script[step]](t, "pool.json") {
		var pool Pool[string]
		for _, s := range vector.Steps {
			now, reconnect, search := s.At*ms, false, false
			map[string]func(){
				"start":   func() { pool.Replace(nil, s.Addresses) },
				"replace": func() { pool.Replace(s.Removed, s.Added) },
				"success": func() { pool.OnSuccess(s.Address, now) },
				"failure": func() { reconnect = pool.OnFailure(s.Address, s.Since*ms, now) },
				"timeout": func() { reconnect = pool.OnTimeout(s.Address, s.Since*ms, now) },
				"role":    func() { search = pool.OnRole(s.Address, s.Leader, now) },
				"delay":   func() { pool.Delay(s.Address, s.Delay*ms, now) },
			}[s.Do]()
			if reconnect != s.Reconnect || search != s.Search || s.Order != nil && !reflect.DeepEqual(pool.Addresses(), s.Order) ||
				s.NotBefore != nil && pool.NotBefore() != *s.NotBefore*ms {
				t.Fatalf("%s At %d: got %v, reconnect %v, search %v, not before %s", vector.What, s.At, pool.Addresses(), reconnect, search, pool.NotBefore())
			}
		}
	}
}

func TestLiveness(t *testing.T) {
	type step struct {
		At         time.Duration
		Do, Action string
		Busy       bool
		RoundTrip  *time.Duration `json:"round_trip_ms"`
		DueAt      *time.Duration `json:"due_at"`
	}
	orNever := func(count *time.Duration) time.Duration {
		if count == nil {
			return Never
		}
		return *count * ms
	}
	for _, vector := range load[[]script[step]](t, "liveness.json") {
		var liveness Liveness
		for _, s := range vector.Steps {
			action := ""
			map[string]func(){
				"open":    func() { liveness = NewLiveness(orNever(s.RoundTrip)) },
				"busy":    func() { liveness.OnBusy(s.At * ms) },
				"message": func() { liveness.OnMessage(s.At*ms, orNever(s.RoundTrip)) },
				"check":   func() { action = []string{"none", "ping", "dead"}[liveness.Check(s.At*ms, s.Busy)] },
			}[s.Do]()
			if action != s.Action || liveness.DueAt() != orNever(s.DueAt) {
				t.Fatalf("%s At %d: got %q, due at %s", vector.What, s.At, action, liveness.DueAt())
			}
		}
	}
}

func TestResponses(t *testing.T) {
	type vector struct {
		Status           int
		Body             json.RawMessage
		RetryAfter       string `json:"retry_after"`
		Request          string
		Verdict, Message string
		Delay            time.Duration `json:"delay_ms"`
	}
	for _, v := range load[[]vector](t, "responses.json") {
		var body struct {
			Reason, Message string
			RetryAfter      time.Duration `json:"retry_after_ms"`
		}
		_ = json.Unmarshal(v.Body, &body) // a proxy's body has none of these fields
		e := Error{v.Status, body.Reason, body.Message, body.RetryAfter * ms, v.RetryAfter}
		verdict, delay := e.Classify(map[string]Request{"ongoing": Ongoing, "renewal": Renewal}[v.Request])
		if name := []string{"final", "failed", "slow-down"}[verdict]; name != v.Verdict || delay != v.Delay*ms || e.String() != v.Message {
			t.Errorf("%d %s: got %s, %s, %q", v.Status, v.Body, name, delay, e)
		}
	}
}
