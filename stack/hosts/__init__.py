"""Works on hosts through ssh: adds them to a cluster, and takes them back."""
