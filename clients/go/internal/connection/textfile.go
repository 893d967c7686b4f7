package connection

import (
	"fmt"
	"os"
	"slices"
	"strings"
)

// ReadText reads a UTF-8 file, and strips its byte order marks. Concatenated CA files have one before each certificate.
func ReadText(path string) (string, error) {
	data, err := os.ReadFile(path)
	if slices.Contains(data, 0) { // as in UTF-16
		return "", fmt.Errorf("%s is not UTF-8 text: save it as UTF-8", path)
	}
	return strings.ReplaceAll(string(data), "\ufeff", ""), err
}
