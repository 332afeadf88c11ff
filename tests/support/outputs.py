"""Outputs of containers: a harmless one, and others with words of Docker's errors and of ours."""

OUTPUTS = (
    "no reply",
    "search backend: no suitable node",
    "make sure that the server is running",
    "GET /page: not found (exited with 127), usage: exec failed",
    "Health check exceeded timeout: upstream timed out",
    "executable file not found, bind source path does not exist, out of memory",
    "run `stack backup restore data` without a manager (failover_after)",
    "accepts no connections on port 80: {exit_code} {0}",
)
