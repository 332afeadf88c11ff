"""The requests that managers send to nodes, and the answers and measurements that return."""
