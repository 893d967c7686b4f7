package leasehold

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"testing"
	"time"
)

const vectors = "../../tests/vectors"

// step has one field, as the README.md of the scripts says.
type step struct {
	Start *struct {
		Nodes   int
		TTL     int64 `json:"ttl_ms"`
		Wait    bool
		Timeout *int64 `json:"timeout_ms"`
		Locks   json.RawMessage
	}
	Sends   *sends
	Answers *struct {
		Send   int
		Failed string
		Status int
		Body   json.RawMessage
	}
	Clock *struct {
		Monotonic int64 `json:"monotonic_ms"`
		Wall      int64 `json:"wall_ms"`
	}
	Linger  *bool
	Release *struct{}
	Is      map[string]any
}

type sends struct {
	Node int
	Path string
	Body map[string]any
}

// player runs a script against the machine.
type player struct {
	monotonic, wall time.Duration
	clock           *suspendClock
	machine         machine
	sent            []*request // that no step has named yet
	asked           []*request
	unanswered      []*request
}

func (p *player) play(s step) error {
	switch {
	case s.Sends != nil:
		return p.compareRequest(*s.Sends)
	case s.Is != nil:
		return p.compareState(s.Is)
	case len(p.sent) > 0:
		return fmt.Errorf("it also sends %+v", p.sent[0])
	case s.Start != nil:
		deadline := never
		if s.Start.Timeout != nil {
			deadline = p.clock.now() + milliseconds(*s.Start.Timeout)
		}
		params := fmt.Appendf(nil, `,"locks":%s,"ttl_ms":%d`, s.Start.Locks, s.Start.TTL)
		p.machine = newMachine("0123456789abcdef0123456789abcdef", params, milliseconds(s.Start.TTL), s.Start.Nodes, s.Start.Wait, p.clock.now(), deadline)
	case s.Answers != nil:
		candidates := p.unanswered
		if s.Answers.Send != 0 {
			candidates = slices.DeleteFunc(slices.Clone(p.asked), func(r *request) bool { return r.send != s.Answers.Send })
		}
		r := candidates[len(candidates)-1]
		p.unanswered = slices.DeleteFunc(p.unanswered, func(other *request) bool { return other == r })
		if s.Answers.Failed != "" {
			p.machine.failed(r.number, s.Answers.Failed, noConnection, p.clock.now())
		} else {
			p.machine.answered(r.number, s.Answers.Status, parseResponse(s.Answers.Body), p.clock.now())
		}
	case s.Clock != nil:
		p.monotonic += milliseconds(s.Clock.Monotonic)
		p.wall += milliseconds(s.Clock.Wall)
	case s.Linger != nil:
		p.machine.mayLinger = *s.Linger
	case s.Release != nil:
		p.machine.release(p.clock.now())
	default:
		return fmt.Errorf("this player does not know the step")
	}
	now := p.clock.now()
	for r := p.machine.next(now); r != nil; r = p.machine.next(now) {
		p.sent = append(p.sent, r)
	}
	return nil
}

func (p *player) compareRequest(want sends) error {
	if len(p.sent) == 0 {
		return fmt.Errorf("it sends nothing")
	}
	r := p.sent[0]
	p.sent = p.sent[1:]
	p.asked = append(p.asked, r)
	p.unanswered = append(p.unanswered, r)
	text := r.appendBody(nil)
	var body map[string]any
	if err := json.Unmarshal(text, &body); err != nil {
		return err
	}
	got := sends{Node: r.node, Path: r.path, Body: map[string]any{}}
	for field := range want.Body {
		got.Body[field] = body[field]
	}
	if !reflect.DeepEqual(got, want) {
		return fmt.Errorf("it sends %+v, with the body %s", got, text)
	}
	return nil
}

func (p *player) compareState(want map[string]any) error {
	m := &p.machine
	got := map[string]any{
		"state":   []string{"waiting", "held", "lost", "refused", "failed", "released"}[m.state],
		"left_ms": float64(max(0, m.until-p.clock.now()).Milliseconds()),
		"reason":  m.reason,
		"token":   nil,
	}
	if m.tokens != nil {
		got["token"] = fmt.Sprint(m.tokens[0])
	}
	for field, value := range want {
		if got[field] != value {
			return fmt.Errorf("it is %v", got)
		}
	}
	return nil
}

func milliseconds(count int64) time.Duration { return time.Duration(count) * time.Millisecond }

func TestMachineFollowsTheScriptsOfAllClients(t *testing.T) {
	scripts, _ := filepath.Glob(filepath.Join(vectors, "*.json"))
	if len(scripts) == 0 {
		skipOutsideOfCheckout(t)
		t.Fatalf("there are no scripts in %s", vectors)
	}
	for _, script := range scripts {
		script := script
		t.Run(filepath.Base(script), func(t *testing.T) {
			text, err := os.ReadFile(script)
			if err != nil {
				t.Fatal(err)
			}
			var file struct{ Steps []json.RawMessage }
			if err := json.Unmarshal(text, &file); err != nil {
				t.Fatal(err)
			}
			p := &player{monotonic: time.Hour, wall: time.Hour}
			p.clock = newSuspendClock(func() (time.Duration, time.Duration) { return p.monotonic, p.wall })
			for number, text := range file.Steps {
				var s step
				if err := json.Unmarshal(text, &s); err != nil {
					t.Fatal(err)
				}
				if err := p.play(s); err != nil {
					t.Fatalf("step %d, %s: %v", number+1, text, err)
				}
			}
			if len(p.sent) > 0 {
				t.Fatalf("at the end it also sends %+v", p.sent[0])
			}
		})
	}
}

// skipOutsideOfCheckout ends a test of a copy of this module, which lacks the rest of Leasehold.
func skipOutsideOfCheckout(t *testing.T) {
	t.Helper()
	if _, err := os.Stat("../../proto/leasehold"); err != nil {
		t.Skip("SKIPPED: this is not a checkout of Leasehold")
	}
}
