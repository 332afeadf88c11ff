"""What the daemons need of the operating system: durable files, system calls and settings."""
