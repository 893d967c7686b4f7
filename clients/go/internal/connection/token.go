package connection

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
)

// Token holds the client's access token. A token that comes from a file can be rotated at run time.
type Token struct {
	file     string
	text     atomic.Pointer[string] // nil until the file has been read
	reloadMu sync.Mutex
}

// NewToken returns the token in file or, if file is empty, the given text.
func NewToken(file, text string) (*Token, error) {
	t := &Token{file: file}
	if t.file != "" {
		_ = t.Load() // on failure, Acquire retries and reports the error
		return t, nil
	}
	text, err := parseToken(text)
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

func (t *Token) read() (string, error) {
	text, err := ReadText(t.file)
	if err != nil {
		return "", fmt.Errorf("leasehold: TokenFile (LEASEHOLD_TOKEN_FILE): %w", err)
	}
	return parseToken(text)
}

// Load reads the token file, unless a token has already been loaded.
func (t *Token) Load() error {
	if t.text.Load() != nil {
		return nil
	}
	text, err := t.read()
	if err == nil {
		t.text.CompareAndSwap(nil, &text)
	}
	return err
}

// get returns the current token. It must not be called before Load has succeeded.
func (t *Token) get() string { return *t.text.Load() }

// reload rereads the file after a node has rejected a token, and reports whether a different token is now available. If the file is
// missing, empty or invalid, it is probably being replaced, so the current token is kept.
func (t *Token) reload(rejected string) bool {
	t.reloadMu.Lock()
	defer t.reloadMu.Unlock()
	if t.file != "" && t.get() == rejected {
		if text, err := t.read(); err == nil && text != "" {
			t.text.Store(&text)
		}
	}
	return t.get() != rejected
}
