"""The table of docs/performance.md, and the rows that the benchmarks give to it."""
