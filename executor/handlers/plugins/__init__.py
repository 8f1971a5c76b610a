"""Plugins: trust checks, a store of immutable copies, and the thread that watches the plugin directory."""
