"""The table of docs/reference/performance.md, and the rows that the benchmarks give to it."""
