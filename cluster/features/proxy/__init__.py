"""The reverse proxy: serves the domains of services over HTTPS."""
