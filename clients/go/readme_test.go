package leasehold

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"
)

// snippetTemplate wraps a README code block that is not a complete program.
const snippetTemplate = `package main

import (
	"context"

	"leasehold"
)

var locks = leasehold.New(leasehold.FromEnv())

func process(ctx context.Context, token int64) error { return ctx.Err() }

func run(ctx context.Context) error {
%s}

func main() {
	if err := run(context.Background()); err != nil {
		panic(err)
	}
}
`

// buildReadmePrograms compiles the Go code blocks of this README and the top-level one in a separate module, as a user would. It returns
// the paths of the binaries.
func buildReadmePrograms(t *testing.T) []string {
	t.Helper()
	readme, err := os.ReadFile("README.md")
	if err != nil {
		t.Fatal(err)
	}
	client, err := os.Getwd()
	if err != nil {
		t.Fatal(err)
	}
	skipOutsideCheckout(t)
	project, err := os.ReadFile("../../README.md")
	if err != nil {
		t.Fatal(err)
	}
	blocks := regexp.MustCompile("(?s)```go\n(.*?)```").FindAllStringSubmatch(string(readme)+string(project), -1)
	dir := t.TempDir()
	runCommand(t, dir, "go", "mod", "init", "example/readme")
	runCommand(t, dir, "go", "mod", "edit", "-replace", "leasehold="+client)
	var programs []string
	for number, block := range blocks {
		program := block[1]
		if !strings.HasPrefix(program, "package") {
			program = fmt.Sprintf(snippetTemplate, program)
		}
		name := fmt.Sprintf("program%d", number)
		if err := os.MkdirAll(filepath.Join(dir, name), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(dir, name, "main.go"), []byte(program), 0o600); err != nil {
			t.Fatal(err)
		}
		programs = append(programs, filepath.Join(dir, "bin", name))
	}
	runCommand(t, dir, "go", "get", "leasehold")
	runCommand(t, dir, "go", "build", "-o", "bin/", "./...")
	return programs
}

func runCommand(t *testing.T, dir, program string, arguments ...string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 4*testTimeout)
	defer cancel()
	command := exec.CommandContext(ctx, program, arguments...)
	command.Dir = dir
	command.Env = append(os.Environ(), "GOWORK=off", "GOFLAGS=-mod=mod", "GOTOOLCHAIN=local")
	output, err := command.CombinedOutput()
	if err != nil {
		t.Fatalf("%s %s: %v\n%s", program, strings.Join(arguments, " "), err, output)
	}
	return string(output)
}

// readmeProcess is a running README program and its captured output.
type readmeProcess struct {
	command *exec.Cmd
	cluster *fakeCluster
	mu      sync.Mutex
	output  bytes.Buffer
}

func (p *readmeProcess) Write(text []byte) (int, error) {
	p.mu.Lock()
	defer p.cluster.broadcast()
	defer p.mu.Unlock()
	return p.output.Write(text)
}

func (c *fakeCluster) startProcess(path string, node *fakeNode) *readmeProcess {
	p := &readmeProcess{command: exec.Command(path), cluster: c}
	p.command.Env = append(os.Environ(), "LEASEHOLD_HTTP="+node.address)
	p.command.Stdout, p.command.Stderr = p, p
	if err := p.command.Start(); err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() { p.command.Process.Kill() })
	return p
}

func (p *readmeProcess) waitForOutput(text string) {
	p.cluster.t.Helper()
	p.cluster.waitUntil("the program prints "+text, func() bool {
		p.mu.Lock()
		defer p.mu.Unlock()
		return strings.Contains(p.output.String(), text)
	})
}

func (p *readmeProcess) terminate() {
	p.cluster.t.Helper()
	p.command.Process.Signal(syscall.SIGTERM)
	if err := p.command.Wait(); err != nil {
		p.cluster.t.Fatalf("after SIGTERM: %v\n%s", err, &p.output)
	}
	p.cluster.mu.Lock()
	defer p.cluster.mu.Unlock()
	for _, h := range p.cluster.holds {
		if h.reason == "" {
			p.cluster.t.Errorf("%v is still held or queued", h.names)
		}
	}
}

func TestReadmeProgramsBehaveAsDocumented(t *testing.T) {
	programs := buildReadmePrograms(t)
	if len(programs) != 5 {
		t.Fatalf("got %d code blocks, want 5", len(programs))
	}
	cluster := newFakeCluster(t)
	node := cluster.startNode()

	for _, first := range []string{programs[0], programs[4]} {
		runCommand(t, ".", "env", "LEASEHOLD_HTTP="+node.address, first)
	}

	job := cluster.startProcess(programs[1], node)
	job.waitForOutput("writing the report")
	second := cluster.startProcess(programs[1], node)
	second.waitForOutput("nightly-report is held by ")
	if err := second.command.Wait(); err != nil {
		t.Error(err)
	}
	job.terminate()

	worker := cluster.startProcess(programs[2], node)
	worker.waitForOutput("processing an order under token ")
	cluster.forceRelease("orders", "maintenance")
	worker.waitForOutput(`lost orders: it was force-released ("maintenance")`)
	if err := worker.command.Wait(); err == nil {
		t.Error("a worker without its lock reports success")
	}
	worker = cluster.startProcess(programs[2], node)
	worker.waitForOutput("processing")
	worker.terminate()

	leader := cluster.startProcess(programs[3], node)
	leader.waitForOutput("scheduling")
	cluster.forceRelease("scheduler", "")
	cluster.waitUntil("the program is reelected", func() bool { return cluster.holder("scheduler") != nil })
	leader.terminate()
}
