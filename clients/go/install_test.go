package leasehold

import (
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestInstallFromGitServer(t *testing.T) {
	placeholders := strings.NewReplacer("HOST", "git.example.org", "PATH", "infra/leasehold")
	checkInstall(t, "git.example.org/infra/leasehold", placeholders.Replace(readmeCommands(t, "export GOPRIVATE")))
}

// readmeCommands returns the first shell block of README.md that starts with the prefix.
func readmeCommands(t *testing.T, prefix string) string {
	t.Helper()
	for _, block := range codeBlocks(readFile(t, "README.md"), "sh") {
		if strings.HasPrefix(block, prefix) {
			return block
		}
	}
	t.Fatalf("README.md has no commands that start with %q", prefix)
	return ""
}

// checkInstall runs the commands, with git redirecting the repository's URL to a local bare repository without tags.
func checkInstall(t *testing.T, repository, commands string) {
	dir, program := t.TempDir(), t.TempDir()
	checkout, bare := filepath.Join(dir, "checkout"), filepath.Join(dir, "leasehold.git")
	runCommand(t, dir, "mkdir", "-p", "checkout/clients")
	runCommand(t, ".", "cp", "-R", ".", filepath.Join(checkout, "clients", "go"))
	runCommand(t, checkout, "chmod", "-R", "u+w", ".") // the source is read-only in a module cache
	runCommand(t, checkout, "git", "init", "--quiet", "--initial-branch=main")
	runCommand(t, checkout, "git", "add", ".")
	runCommand(t, checkout, "git", "-c", "user.name=tester", "-c", "user.email=tester@example.org", "commit", "--quiet", "-m", "Add the client")
	runCommand(t, dir, "git", "clone", "--quiet", "--bare", checkout, bare)

	// Nothing can reach another host: git may only read files, and this proxy receives any HTTP request of the go command.
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		t.Errorf("unexpected request to %s", r.Host)
		w.WriteHeader(http.StatusForbidden)
	}))
	defer proxy.Close()
	for name, value := range map[string]string{
		"GIT_CONFIG_COUNT": "3",
		"GIT_CONFIG_KEY_0": "url.file://" + bare + ".insteadOf", "GIT_CONFIG_VALUE_0": "https://" + repository,
		"GIT_CONFIG_KEY_1": "protocol.allow", "GIT_CONFIG_VALUE_1": "never",
		"GIT_CONFIG_KEY_2": "protocol.file.allow", "GIT_CONFIG_VALUE_2": "always",
		"HTTP_PROXY": proxy.URL, "HTTPS_PROXY": proxy.URL, "NO_PROXY": "", "no_proxy": "",
		"GOPROXY": proxy.URL, "GONOPROXY": "", "GONOSUMDB": "", "GOMODCACHE": filepath.Join(dir, "cache"),
	} {
		t.Setenv(name, value)
	}
	defer runCommand(t, program, "go", "clean", "-modcache") // the cache is read-only, so TempDir could not remove it
	main := "package main\n\nimport \"" + modulePath + "\"\n\nfunc main() { println(leasehold.ErrHeld.Error()) }\n"
	must(t, os.WriteFile(filepath.Join(program, "main.go"), []byte(main), 0o600))
	runCommand(t, program, "go", "mod", "init", "example/program")
	runCommand(t, program, "sh", "-ec", commands)
	if output := runCommand(t, program, "go", "run", "."); !strings.Contains(output, "the lock is held") {
		t.Errorf("unexpected output: %s", output)
	}
}
