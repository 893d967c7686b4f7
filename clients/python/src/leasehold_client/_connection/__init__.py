"""Sockets, the wire format, DNS and credentials."""
