"""The life of a hold: when to send which request."""
