"""Small parts that tests, soak tests and benchmarks share, such as certificates and packages."""
