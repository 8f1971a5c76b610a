package io.quorate;

/** A value cannot be encoded or decoded, or an argument is missing or has the wrong type. The task is not retried. */
public final class PayloadException extends RuntimeException {
    private static final long serialVersionUID = 1L;

    /** Creates an exception whose message describes the invalid value. */
    public PayloadException(String message) {
        super(message);
    }
}
