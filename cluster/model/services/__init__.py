"""Services: their specs, containers, ports, resources, secrets and schedules."""
