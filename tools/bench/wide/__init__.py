"""The parts of `scripts/bench/wide`: its hosts, its cases and its report."""
