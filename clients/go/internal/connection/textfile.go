package connection

import (
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
)

// fileBytesMax limits a token or CA file, because a wrong path may name a database or /dev/zero.
const fileBytesMax = 16 << 20

// ReadText reads a UTF-8 file, and strips its byte order marks. Concatenated CA files have one before each certificate.
func ReadText(path string) (string, error) {
	file, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer file.Close()
	data, err := io.ReadAll(io.LimitReader(file, fileBytesMax+1))
	if len(data) > fileBytesMax {
		return "", fmt.Errorf("%s is larger than %d MiB: check that this is the right file", path, fileBytesMax>>20)
	}
	if slices.Contains(data, 0) { // as in UTF-16
		return "", fmt.Errorf("%s is not UTF-8 text: save it as UTF-8", path)
	}
	return strings.ReplaceAll(string(data), "\ufeff", ""), err
}
