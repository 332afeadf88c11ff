"""The features beyond orchestration, one package each. `interface` plugs them into the core."""
