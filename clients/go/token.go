package leasehold

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
)

// accessToken may be replaced in its file while the program runs.
type accessToken struct {
	file     string
	text     atomic.Pointer[string] // nil until the file has been read
	reloadMu sync.Mutex
}

func newAccessToken(config Config) (*accessToken, error) {
	t := &accessToken{file: config.TokenFile}
	if t.file != "" {
		_ = t.load() // Acquire retries, and reports the error
		return t, nil
	}
	text, err := parseToken(config.Token)
	t.text.Store(&text)
	return t, err
}

func parseToken(text string) (string, error) {
	text = strings.Trim(strings.TrimSpace(text), `"'`)
	if strings.ContainsFunc(text, func(c rune) bool { return c <= ' ' || c > '~' }) {
		return "", errors.New("leasehold: the access token contains spaces, line breaks or other invalid characters")
	}
	return text, nil
}

func (t *accessToken) read() (string, error) {
	text, err := readText(t.file)
	if err != nil {
		return "", fmt.Errorf("leasehold: TokenFile (LEASEHOLD_TOKEN_FILE): %w", err)
	}
	return parseToken(text)
}

// load reads the file unless that has succeeded before.
func (t *accessToken) load() error {
	if t.text.Load() != nil {
		return nil
	}
	text, err := t.read()
	if err == nil {
		t.text.CompareAndSwap(nil, &text)
	}
	return err
}

// get requires a successful load.
func (t *accessToken) get() string { return *t.text.Load() }

// reload reads the file after a node has rejected a token, and reports whether there is a different one. A missing, empty or
// invalid file is probably being replaced, and leaves the token as it is.
func (t *accessToken) reload(rejected string) bool {
	t.reloadMu.Lock()
	defer t.reloadMu.Unlock()
	if t.file != "" && t.get() == rejected {
		if text, err := t.read(); err == nil && text != "" {
			t.text.Store(&text)
		}
	}
	return t.get() != rejected
}
