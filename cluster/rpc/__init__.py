"""The messages, wire formats and channels that clients and servers share."""
