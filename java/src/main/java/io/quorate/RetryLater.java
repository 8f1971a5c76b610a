package io.quorate;

/** Thrown by a handler to run the task again after a delay of its choice. */
public final class RetryLater extends Exception {
    private static final long serialVersionUID = 1L;

    /** The minimum delay, in seconds. */
    public final double afterS;

    /** Requests a retry after {@code afterS} seconds. {@code why} is recorded as the attempt's error. */
    public RetryLater(double afterS, String why) {
        super(why);
        if (!(afterS >= 0) || Double.isInfinite(afterS)) {
            throw new IllegalArgumentException("RetryLater: afterS is " + afterS + "; give seconds from 0 up");
        }
        this.afterS = afterS;
    }

    /** Requests a retry after {@code afterS} seconds. */
    public RetryLater(double afterS) {
        this(afterS, "again in " + afterS + " s");
    }
}
