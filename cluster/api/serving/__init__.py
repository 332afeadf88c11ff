"""Listens on the API's addresses, and takes each request through its checks to a route."""
