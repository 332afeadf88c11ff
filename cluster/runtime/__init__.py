"""What all code in a daemon's event loop uses: the clock, the log, tasks and computations."""
