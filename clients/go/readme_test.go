package leasehold

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"leasehold/internal/checkout"
)

// snippetsTemplate wraps the README code blocks that are not complete programs. The program's argument selects one by name.
const snippetsTemplate = `package main

import (
	"context"
	"errors"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	"leasehold"
)

var locks = leasehold.New(leasehold.FromEnv())

func process(ctx context.Context, token int64) error { return ctx.Err() }

func work(ctx context.Context) error {
	log.Print("working")
	return ctx.Err()
}

var snippets = map[string]func(context.Context) error{
%s}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	log.Print("result: ", snippets[os.Args[1]](ctx))
}
`

// buildReadmePrograms compiles the Go code blocks of this README and docs/clients.md in a separate module, as a user would. It returns
// the paths of the complete program and of the program with all other blocks.
func buildReadmePrograms(t *testing.T) (first, snippets string) {
	t.Helper()
	client, err := os.Getwd()
	must(t, err)
	names := []string{"first", "acquire", "wait", "job", "elect", "slot", "nested", "follow", "goroutines", "fake", "top-level"}
	blocks := codeBlocks(readFile(t, "README.md")+readFile(t, checkout.Path(t, "docs/clients.md")), "go")
	if len(blocks) != len(names) {
		t.Fatalf("got %d code blocks, want %v", len(blocks), names)
	}
	for i, name := range names {
		if name == "first" {
			first = blocks[i]
		} else {
			snippets += fmt.Sprintf("%q: func(ctx context.Context) error {\n%s},\n", name, blocks[i])
		}
	}
	dir := t.TempDir()
	for name, program := range map[string]string{"first": first, "snippets": fmt.Sprintf(snippetsTemplate, snippets)} {
		must(t, os.Mkdir(filepath.Join(dir, name), 0o700))
		must(t, os.WriteFile(filepath.Join(dir, name, "main.go"), []byte(program), 0o600))
	}
	runCommand(t, dir, "go", "mod", "init", "example/readme")
	runCommand(t, dir, "go", "mod", "edit", "-require", modulePath+"@v0.0.0", "-replace", modulePath+"="+client)
	runCommand(t, dir, "go", "build", "-o", "bin/", "./...")
	return filepath.Join(dir, "bin", "first"), filepath.Join(dir, "bin", "snippets")
}

// codeBlocks returns the text of each fenced block in this language.
func codeBlocks(page, language string) []string {
	var blocks []string
	for _, match := range regexp.MustCompile("(?s)```"+language+"\n(.*?)```").FindAllStringSubmatch(page, -1) {
		blocks = append(blocks, match[1])
	}
	return blocks
}

func readFile(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	must(t, err)
	return string(text)
}

func runCommand(t *testing.T, dir, program string, arguments ...string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 4*testTimeout)
	defer cancel()
	command := exec.CommandContext(ctx, program, arguments...)
	command.Dir = dir
	command.Env = append(os.Environ(), "GOWORK=off", "GOFLAGS=-buildvcs=false", "GOTOOLCHAIN=local")
	output, err := command.CombinedOutput()
	if err != nil {
		t.Fatalf("%s %s: %v\n%s", program, strings.Join(arguments, " "), err, output)
	}
	return string(output)
}

func TestReadmeProgramsBehaveAsDocumented(t *testing.T) {
	first, snippets := buildReadmePrograms(t)
	fake := newTestFake(t)
	locks := fake.Client(Config{})
	t.Setenv("LEASEHOLD_HTTP", serve(t, fakeHandler(fake)))

	startProcess(t, first).waitFor(t, "working with token ")
	for _, name := range []string{"acquire", "top-level"} {
		startProcess(t, snippets, name).waitFor(t, "result: <nil>")
	}
	for _, name := range []string{"wait", "job", "nested", "goroutines"} {
		startProcess(t, snippets, name).waitFor(t, "(?s)working.*result: <nil>")
	}
	startProcess(t, snippets, "job").waitFor(t, "report is not available: it is reserved for another ")

	leader := startProcess(t, snippets, "elect")
	leader.waitFor(t, "scheduling")
	startProcess(t, snippets, "follow").waitFor(t, "leads at 10.0.0.7:8080")
	fake.Lose("scheduler")
	waitForLock(t, locks, "scheduler", LockInfo.IsHeld)
	must(t, leader.command.Process.Signal(syscall.SIGTERM))
	leader.waitFor(t, "context canceled")
	waitForLock(t, locks, "scheduler", LockInfo.IsFree)

	fake.MakeBusy("stock")
	startProcess(t, snippets, "wait").waitFor(t, "busy, try again later")
	acquire(t, locks, "gpus", Permits(1, 10))
	startProcess(t, snippets, "slot").waitFor(t, "using GPU 1")
	startProcess(t, snippets, "fake").waitFor(t, "(?s)orders is held by another-client.*result: leasehold: lost orders")
}
