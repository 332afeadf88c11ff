"""The table of docs/benchmarks.md, and the rows that the benchmarks give to it."""
