package io.quorate.runner;

import io.quorate.Context;
import io.quorate.Payload;
import io.quorate.PayloadException;
import io.quorate.RetryLater;
import java.io.PrintWriter;
import java.io.StringWriter;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;

/**
 * A seat is a worker slot: one thread that runs tasks sequentially, and that other threads can interrupt.
 *
 * <p>The Python worker process that hosts the JVM creates one for each of its task threads, and calls {@link #run}.
 *
 * <p>A stop request names a run by its number. A late request therefore cannot affect the next run, and an early one
 * takes effect when its run starts.
 */
public final class Seat {
    /** Receives progress reports from any thread. {@code total} is NaN if it is unknown. */
    public interface Reports {
        void progress(long seat, long run, double done, double total, String note);
    }

    private static final int CLASSES_MAX = 16; // exception class names reported per failure
    private static final int TAG_RESULT = 0;
    private static final int TAG_RESULT_AND_OUTPUT = 1;
    private static final int TAG_FAILURE = 2;

    private final Thread thread = Thread.currentThread();
    private final Output.Capture output = Output.open();
    private final long number; // identifies this slot in progress reports
    private final Reports reports;
    private long running; // the number of the current run, or 0
    private volatile long stopped; // the number of the last run that was asked to stop

    /** Creates a slot for the current thread. */
    public Seat(long number, Reports reports) {
        this.number = number;
        this.reports = reports;
    }

    /**
     * Runs one task and returns its encoded outcome.
     *
     * @param run the number of this run, by which {@link #stop} and progress reports refer to it
     * @param isCheck whether to call the handler's check, which tells whether the task's effect has happened
     * @return null if there is neither a result nor output. Otherwise a tag byte followed by its data: 0 for a result,
     *     1 for a result and output, 2 for a failure
     */
    public byte[] run(
            Call call,
            long run,
            byte[] arguments,
            long key,
            int attempt,
            String kind,
            boolean isCheck,
            String trace) {
        thread.setContextClassLoader(call.loader());
        Context context = new Context(
                key,
                attempt,
                call.name(),
                kind,
                trace,
                (done, total, note) -> reports.progress(number, run, done, total, note),
                () -> stopped == run);
        byte[] result;
        begin(run);
        try {
            result = isCheck ? call.check(context, arguments) : call.run(context, arguments);
        } catch (Throwable error) {
            return tagged(TAG_FAILURE, failure(error));
        } finally {
            end();
        }
        String printed = output.take();
        if (printed != null) {
            return tagged(TAG_RESULT_AND_OUTPUT, Arrays.asList(result, printed));
        }
        return result == null ? null : prefixed(TAG_RESULT, result);
    }

    /** Runs a task without a trace. Workers that were written before tracing call this overload. */
    public byte[] run(Call call, long run, byte[] arguments, long key, int attempt, String kind, boolean isCheck) {
        return run(call, run, arguments, key, attempt, kind, isCheck, "");
    }

    /** Interrupts the given run, unless it has already ended. */
    public synchronized void stop(long run) {
        stopped = run;
        if (running == run) {
            thread.interrupt();
        }
    }

    private synchronized void begin(long run) {
        running = run;
        if (stopped == run) {
            thread.interrupt();
        }
    }

    private synchronized void end() {
        running = 0;
        Thread.interrupted(); // clear a late interrupt, so that it cannot affect the next run
    }

    /** Returns the message, stack trace, class names, retry delay, whether the failure is final, and the output. */
    private List<Object> failure(Throwable error) {
        List<String> classes = new ArrayList<>();
        for (Class<?> type = error.getClass();
                type != Throwable.class && type != null && classes.size() < CLASSES_MAX;
                type = type.getSuperclass()) {
            classes.add(type.getName());
        }
        String message;
        StringWriter trace = new StringWriter();
        try {
            message = error.getMessage();
            error.printStackTrace(new PrintWriter(trace));
        } catch (RuntimeException broken) {
            message = "(its message cannot be shown: " + broken.getClass().getName() + ")";
        }
        Double afterS = error instanceof RetryLater later ? later.afterS : null;
        return Arrays.asList(
                error.getClass().getName() + (message == null ? "" : ": " + message),
                withoutRunnerFrames(trace.toString()),
                classes,
                afterS,
                error instanceof PayloadException,
                output.take());
    }

    /** Returns the stack trace without the runner's own frames. */
    private static String withoutRunnerFrames(String trace) {
        StringBuilder kept = new StringBuilder();
        for (String line : trace.split("\n")) {
            if (!line.startsWith("\tat io.quorate.runner.")) {
                kept.append(line).append('\n');
            }
        }
        return kept.toString();
    }

    private static byte[] tagged(int tag, List<Object> values) {
        return prefixed(tag, Payload.encode(values));
    }

    private static byte[] prefixed(int tag, byte[] bytes) {
        byte[] all = new byte[bytes.length + 1];
        all[0] = (byte) tag;
        System.arraycopy(bytes, 0, all, 1, bytes.length);
        return all;
    }
}
