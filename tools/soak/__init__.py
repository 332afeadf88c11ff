"""Soak tests: long runs on real hosts, with faults."""
