"""Projects, servers and clients that tests, soak tests and benchmarks run in a lab."""
