"""The commands that reach the containers of tasks: their processes, files, ports and logs."""
