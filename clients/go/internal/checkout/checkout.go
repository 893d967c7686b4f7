// Package checkout lets tests find the files of the Leasehold repository.
package checkout

import (
	"os"
	"testing"
)

// Path locates a path relative to the repository's root. It skips the test if this module was copied out of the repository.
func Path(t *testing.T, path string) string {
	t.Helper()
	for _, root := range []string{"../../", "../../../../"} { // from the module's root, and from an internal package
		if _, err := os.Stat(root + "proto/leasehold"); err == nil {
			return root + path
		}
	}
	t.Skip("SKIPPED: this is not a checkout of Leasehold")
	return ""
}
