package leasehold

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestInstallFromGitServer follows the instructions in README.md, with git configured to redirect the server's URL to a local repository.
func TestInstallFromGitServer(t *testing.T) {
	dir := t.TempDir()
	repository, program := filepath.Join(dir, "repository"), filepath.Join(dir, "program")
	files, err := filepath.Glob("*.*")
	if err != nil {
		t.Fatal(err)
	}
	client := filepath.Join(repository, "clients", "go")
	for _, dir := range []string{client, program} {
		if err := os.MkdirAll(dir, 0o700); err != nil {
			t.Fatal(err)
		}
	}
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(client, file), text, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	runCommand(t, repository, "git", "init", "--quiet")
	runCommand(t, repository, "git", "add", ".")
	runCommand(t, repository, "git", "-c", "user.name=tester", "-c", "user.email=tester@example.org", "commit", "--quiet", "-m", "A release")
	runCommand(t, repository, "git", "tag", "clients/go/v0.1.0")

	for name, value := range map[string]string{
		"GIT_CONFIG_COUNT":   "1",
		"GIT_CONFIG_KEY_0":   "url.file://" + repository + ".insteadOf",
		"GIT_CONFIG_VALUE_0": "https://git.example.org/infra/leasehold",
		"GOPRIVATE":          "git.example.org",
		"GOMODCACHE":         filepath.Join(dir, "cache"),
	} {
		t.Setenv(name, value)
	}
	defer runCommand(t, program, "go", "clean", "-modcache") // the cache is read-only, so TempDir could not remove it
	main := "package main\n\nimport \"leasehold\"\n\nfunc main() { println(leasehold.ErrHeld.Error()) }\n"
	if err := os.WriteFile(filepath.Join(program, "main.go"), []byte(main), 0o600); err != nil {
		t.Fatal(err)
	}
	runCommand(t, program, "go", "mod", "init", "example/program")
	runCommand(t, program, "go", "mod", "edit", "-replace", "leasehold=git.example.org/infra/leasehold.git/clients/go@v0.1.0")
	runCommand(t, program, "go", "get", "leasehold")
	if output := runCommand(t, program, "go", "run", "."); !strings.Contains(output, "the lock is held") {
		t.Errorf("unexpected output: %s", output)
	}
}
