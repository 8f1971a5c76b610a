"""The `quorate` command, with one module per subcommand. `commands.py` lists them."""
