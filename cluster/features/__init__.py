"""What Stackyard adds to an orchestrator, one package each; `interface` plugs them in."""
