"""Tests of the outbox. This is a package so that package-scoped fixtures end after its last test."""
