"""The steps of `scripts/soak server`, which runs Stackyard on a distribution's own kernel."""
