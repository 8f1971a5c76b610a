package io.quorate;

import java.util.function.BooleanSupplier;
import java.util.logging.Logger;

/** Describes one run of a task, and lets its handler report progress. */
public final class Context {
    /** Receives progress reports. */
    public interface Reports {
        /** Records the progress of a run. {@code total} is NaN if it is unknown. */
        void progress(double done, double total, String note);
    }

    private final long key;
    private final int attempt;
    private final String handler;
    private final String kind;
    private final String trace;
    private final Reports reports;
    private final BooleanSupplier isCancelled;

    /** Creates a context. Quorate does this for each run, and a handler's unit tests can do it too. */
    public Context(
            long key, int attempt, String handler, String kind, Reports reports, BooleanSupplier isCancelled) {
        this(key, attempt, handler, kind, "", reports, isCancelled);
    }

    /** Creates the context of a task that was submitted within a trace. */
    public Context(
            long key,
            int attempt,
            String handler,
            String kind,
            String trace,
            Reports reports,
            BooleanSupplier isCancelled) {
        this.key = key;
        this.attempt = attempt;
        this.handler = handler;
        this.kind = kind;
        this.trace = trace;
        this.reports = reports;
        this.isCancelled = isCancelled;
    }

    /** Returns the task's unique ID, which is the same in every attempt. Use it as an idempotency key. */
    public long key() {
        return key;
    }

    /** Returns the attempt number, which starts at 1 and increases with each run. Use it as a fencing token. */
    public int attempt() {
        return attempt;
    }

    /** Returns the name of the handler. */
    public String handler() {
        return handler;
    }

    /** Returns the task's kind, an optional name for a subset of the handler's tasks, or an empty string. */
    public String kind() {
        return kind;
    }

    /** Returns the W3C {@code traceparent} that the task was submitted with, for OpenTelemetry, or an empty string. */
    public String trace() {
        return trace;
    }

    /** Reports the task's progress, which clients see in its status. */
    public void progress(double done, double total, String note) {
        if (!Double.isFinite(done) || Double.isInfinite(total)) {
            throw new IllegalArgumentException("progress: " + done + " of " + total + "; give finite numbers");
        }
        reports.progress(done, total, note);
    }

    /** Reports the task's progress when the total is unknown. */
    public void progress(double done) {
        progress(done, Double.NaN, "");
    }

    /** Returns whether the task was cancelled or has timed out. Poll this in loops that cannot be interrupted. */
    public boolean isCancelled() {
        return isCancelled.getAsBoolean();
    }

    /** Returns a logger whose messages are stored with the task, like everything that the task's thread prints. */
    public Logger logger() {
        return Logger.getLogger("task." + handler);
    }
}
