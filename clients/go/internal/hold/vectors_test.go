package hold

import (
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"testing"
	"time"

	"leasehold/internal/checkout"
	"leasehold/internal/connection"
)

// step is one step of a test vector. Exactly one field is set; see tests/vectors/README.md.
type step struct {
	Start *struct {
		Nodes   int
		TTL     int64 `json:"ttl_ms"`
		Wait    bool
		Timeout *int64 `json:"timeout_ms"`
		Locks   json.RawMessage
		Delay   int64 `json:"delay_ms"`
		// Whether the script lists the loss polls.
		LossPolls bool `json:"loss_polls"`
	}
	Sends   *expectedRequest
	Answers *struct {
		Send   int
		To     string
		Failed string
		Status int
		Body   json.RawMessage
	}
	Clock *struct {
		Monotonic int64 `json:"monotonic_ms"`
		Wall      int64 `json:"wall_ms"`
		Paused    bool
		Unpolled  bool
	}
	Linger  *bool
	Delay   *int64 `json:"delay_ms"`
	Release *struct{}
	Is      map[string]any
}

type expectedRequest struct {
	Path  string
	Body  map[string]any
	Quiet bool
}

// vectorRunner runs a test vector against the state machine.
type vectorRunner struct {
	monotonic, wall time.Duration
	clock           *suspendClock
	machine         stateMachine
	unchecked       []*request // requests not yet matched by a "sends" step
	sent            []*request
	inFlight        []*request // without the loss polls
	listsLossPolls  bool
}

func (runner *vectorRunner) runStep(s step) error {
	switch {
	case s.Sends != nil:
		return runner.checkRequest(*s.Sends)
	case s.Is != nil:
		return runner.checkState(s.Is)
	case len(runner.unchecked) > 0:
		return fmt.Errorf("unexpected request %+v", runner.unchecked[0])
	case s.Start != nil:
		deadline := never
		runner.listsLossPolls = s.Start.LossPolls
		if s.Start.Timeout != nil {
			deadline = runner.clock.now() + milliseconds(*s.Start.Timeout)
		}
		params := fmt.Appendf(nil, `,"locks":%s`, s.Start.Locks)
		runner.machine = newStateMachine("0123456789abcdef0123456789abcdef", params, milliseconds(s.Start.TTL), s.Start.Nodes, s.Start.Wait, runner.clock.now(), deadline)
		runner.machine.notBefore = runner.clock.now() + milliseconds(s.Start.Delay)
	case s.Delay != nil:
		runner.machine.notBefore = runner.clock.now() + milliseconds(*s.Delay)
	case s.Answers != nil:
		candidates := runner.inFlight
		if s.Answers.Send != 0 || s.Answers.To != "" {
			isOther := func(r *request) bool {
				return r.Attempt != s.Answers.Send || r.Path != cmp.Or(s.Answers.To, connection.HoldPath)
			}
			candidates = slices.DeleteFunc(slices.Clone(runner.sent), isOther)
		}
		r := candidates[len(candidates)-1]
		runner.inFlight = slices.DeleteFunc(runner.inFlight, func(other *request) bool { return other == r })
		if s.Answers.Failed != "" {
			severity := map[string]connection.Severity{"silence": connection.NoResponse}[s.Answers.Failed]
			runner.machine.onFailure(r.number, connection.Failure{Message: s.Answers.Failed, Severity: severity}, runner.clock.now())
		} else {
			runner.machine.onResponse(r.number, connection.ParseResponse(s.Answers.Status, s.Answers.Body), runner.clock.now())
		}
	case s.Clock != nil:
		runner.monotonic += milliseconds(s.Clock.Monotonic)
		runner.wall += milliseconds(s.Clock.Wall)
		if s.Clock.Paused {
			runner.machine.onPause(runner.clock.now())
		}
		if s.Clock.Unpolled {
			return nil
		}
	case s.Linger != nil:
		runner.machine.mayLongPoll = *s.Linger
	case s.Release != nil:
		runner.machine.release(runner.clock.now())
	default:
		return fmt.Errorf("unknown step")
	}
	now := runner.clock.now()
	for r := runner.machine.nextRequest(now); r != nil; r = runner.machine.nextRequest(now) {
		if r.Path != connection.LossPath || runner.listsLossPolls {
			runner.unchecked = append(runner.unchecked, r)
		}
	}
	return nil
}

func (runner *vectorRunner) checkRequest(want expectedRequest) error {
	if len(runner.unchecked) == 0 {
		return fmt.Errorf("no request was sent")
	}
	r := runner.unchecked[0]
	runner.unchecked = runner.unchecked[1:]
	runner.sent = append(runner.sent, r)
	if r.Path != connection.LossPath {
		runner.inFlight = append(runner.inFlight, r)
	}
	text := r.AppendBody(nil)
	var body map[string]any
	if err := json.Unmarshal(text, &body); err != nil {
		return err
	}
	got := expectedRequest{Path: r.Path, Body: map[string]any{}, Quiet: r.IsQuiet}
	for field := range want.Body {
		got.Body[field] = body[field]
	}
	if !reflect.DeepEqual(got, want) {
		return fmt.Errorf("got request %+v with body %s", got, text)
	}
	return nil
}

func (runner *vectorRunner) checkState(want map[string]any) error {
	m := &runner.machine
	got := map[string]any{
		"state":   []string{"waiting", "held", "lost", "refused", "failed", "released"}[m.state],
		"left_ms": float64(max(0, m.localDeadline-runner.clock.now()).Milliseconds()),
		"reason":  m.reason,
		"token":   nil,
	}
	if m.tokens != nil {
		got["token"] = fmt.Sprint(m.tokens[0])
	}
	for field, value := range want {
		if got[field] != value {
			return fmt.Errorf("got state %v", got)
		}
	}
	return nil
}

func milliseconds(count int64) time.Duration { return time.Duration(count) * time.Millisecond }

func TestStateMachinePassesSharedVectors(t *testing.T) {
	vectorsDir := checkout.Path(t, "tests/vectors")
	scripts, _ := filepath.Glob(filepath.Join(vectorsDir, "*.json"))
	if len(scripts) == 0 {
		t.Fatalf("no test vectors in %s", vectorsDir)
	}
	for _, script := range scripts {
		t.Run(filepath.Base(script), func(t *testing.T) {
			text, err := os.ReadFile(script)
			if err != nil {
				t.Fatal(err)
			}
			var file struct{ Steps []json.RawMessage }
			if err := json.Unmarshal(text, &file); err != nil {
				t.Fatal(err)
			}
			runner := &vectorRunner{monotonic: time.Hour, wall: time.Hour}
			runner.clock = newSuspendClock(func() (time.Duration, time.Duration) { return runner.monotonic, runner.wall })
			for number, text := range file.Steps {
				var s step
				if err := json.Unmarshal(text, &s); err != nil {
					t.Fatal(err)
				}
				if err := runner.runStep(s); err != nil {
					t.Fatalf("step %d, %s: %v", number+1, text, err)
				}
			}
			if len(runner.unchecked) > 0 {
				t.Fatalf("unexpected request after the last step: %+v", runner.unchecked[0])
			}
		})
	}
}
