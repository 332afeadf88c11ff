"""Reports the volumes of a node, and guards them when containers start."""
