"""What a service, network, volume, secret and config may be, whatever the cluster's state.

Managers refuse the first problem of a request; `stack` reports all of them at their lines.
"""
