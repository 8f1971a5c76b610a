package io.quorate.runner;

import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.io.OutputStream;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.util.logging.Formatter;
import java.util.logging.Handler;
import java.util.logging.Level;
import java.util.logging.LogRecord;
import java.util.logging.Logger;

/** Captures the last part of what a task's thread prints and logs. Other threads write to the original stream. */
public final class Output extends OutputStream {
    private static final int KEPT_BYTES = 16_384;
    private static final ThreadLocal<Capture> CURRENT = new ThreadLocal<>();

    private final PrintStream real;

    private Output(PrintStream real) {
        this.real = real;
    }

    /** Replaces {@code System.out}, {@code System.err} and the root logger's handlers. */
    public static void install() {
        System.setOut(new PrintStream(new Output(System.out), true, StandardCharsets.UTF_8));
        System.setErr(new PrintStream(new Output(System.err), true, StandardCharsets.UTF_8));
        Logger root = Logger.getLogger("");
        for (Handler each : root.getHandlers()) {
            root.removeHandler(each);
        }
        root.addHandler(new Log());
    }

    /** Starts capturing the output of the current thread. */
    static Capture open() {
        Capture capture = new Capture();
        CURRENT.set(capture);
        return capture;
    }

    @Override
    public void write(int one) throws IOException {
        write(new byte[] {(byte) one}, 0, 1);
    }

    @Override
    public void write(byte[] bytes, int from, int length) {
        Capture capture = CURRENT.get();
        if (capture == null) {
            real.write(bytes, from, length);
        } else {
            capture.write(bytes, from, length);
        }
    }

    @Override
    public void flush() {
        if (CURRENT.get() == null) {
            real.flush();
        }
    }

    /** The captured output of one thread. */
    static final class Capture {
        private final ByteArrayOutputStream kept = new ByteArrayOutputStream();

        private void write(byte[] bytes, int from, int length) {
            int start = Math.max(from, from + length - KEPT_BYTES);
            kept.write(bytes, start, from + length - start);
            // Trim only at twice the limit, so that the buffer is not copied on every write.
            if (kept.size() > 2 * KEPT_BYTES) {
                byte[] all = kept.toByteArray();
                kept.reset();
                kept.write(all, all.length - KEPT_BYTES, KEPT_BYTES);
            }
        }

        /** Returns the output since the last call, or null if there is none. */
        String take() {
            if (kept.size() == 0) {
                return null;
            }
            String text = kept.toString(StandardCharsets.UTF_8);
            kept.reset();
            return text;
        }
    }

    /** Writes log records in the same line format as Python workers. */
    private static final class Log extends Handler {
        private final Formatter formatter = new java.util.logging.SimpleFormatter();

        @Override
        public void publish(LogRecord entry) {
            if (isLoggable(entry)) {
                String level = entry.getLevel() == Level.SEVERE ? "ERROR" : entry.getLevel().getName();
                System.err.println(level + " " + entry.getLoggerName() + ": " + formatter.formatMessage(entry));
                if (entry.getThrown() != null) {
                    entry.getThrown().printStackTrace(System.err);
                }
            }
        }

        @Override
        public void flush() {
            System.err.flush();
        }

        @Override
        public void close() {
            // There is nothing to release.
        }
    }
}
