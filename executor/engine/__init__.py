"""The owner thread's components: the intake, sources, the handler table and outcome tracking."""
