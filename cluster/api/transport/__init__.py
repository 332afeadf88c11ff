"""Carries the API's bytes: TCP addresses, TLS, HTTP framing and relays."""
