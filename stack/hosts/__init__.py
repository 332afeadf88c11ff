"""Works on hosts over SSH: adds them to a cluster, upgrades them, and removes them again."""
