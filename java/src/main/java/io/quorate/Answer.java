package io.quorate;

/** The answer of a {@link Check} to whether a task's effect has happened. */
public enum Answer {
    DONE,
    NOT_DONE,
    UNKNOWN
}
