"""Handler declarations, and the sources from which handlers are loaded."""
