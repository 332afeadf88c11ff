"""The doctor: finds problems of the cluster, and says how to fix them."""
