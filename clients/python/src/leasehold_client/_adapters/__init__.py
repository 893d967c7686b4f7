"""Support for libraries that replace parts of the standard library. No other module names such a library."""
