"""Creating, configuring and inspecting the topics of a cluster."""
