package io.quorate.remote;

import com.google.protobuf.ByteString;
import io.quorate.Payload;
import io.quorate.runner.Call;
import io.quorate.runner.Seat;
import io.quorate.v1.TaskEnd;
import io.quorate.v1.TaskRun;
import java.lang.management.ManagementFactory;
import java.lang.management.ThreadMXBean;
import java.util.Arrays;
import java.util.List;

/**
 * One run of a task that a node has sent to {@link RemoteWorker}.
 *
 * <p>If the task "is a question", the handler's check is called instead of the handler, and answers whether the task's
 * side effect has already happened. Every method except {@link #execute} requires the worker's lock.
 */
final class Run {
    private static final ThreadMXBean CLOCKS = ManagementFactory.getThreadMXBean();

    final TaskRun task;
    private final long expiresNanos; // if the task has an expiry, it must not start after this time
    Seat seat; // calls the handler on one of the worker's threads; null until the task starts
    long deadlineNanos; // set while the task runs; 0 means no time limit
    TaskEnd.Status stopped; // the reason for a stop request, or null
    boolean isDropped; // its outcome must not be reported

    /** Counts the expiry from when the last acknowledged heartbeat was sent, so that network delay cannot extend it. */
    Run(TaskRun task, long acknowledgedBeatNanos) {
        this.task = task;
        this.expiresNanos = acknowledgedBeatNanos + (long) (task.getExpiresInS() * 1e9);
    }

    boolean hasStarted() {
        return seat != null;
    }

    /** Interrupts the run, even if it is only about to start. */
    void stop(TaskEnd.Status why) {
        if (stopped == null) {
            stopped = why;
            if (seat != null) {
                seat.stop(task.getNumber());
            }
        }
    }

    /** Runs the task on its seat's thread, and returns the outcome. */
    TaskEnd.Builder execute(Call call) {
        long started = System.nanoTime();
        if (task.hasExpiresInS() && started - expiresNanos >= 0) {
            return TaskEnd.newBuilder()
                    .setNumber(task.getNumber())
                    .setStatus(TaskEnd.Status.EXPIRED)
                    .setError("it had not begun when it expired, " + (started - expiresNanos) / 1e9 + " s ago");
        }
        long startedCpu = CLOCKS.getCurrentThreadCpuTime();
        byte[] outcome = seat.run(
                call,
                task.getNumber(),
                task.getArguments().toByteArray(),
                task.getKey(),
                task.getAttempt(),
                task.getKind(),
                task.getIsQuestion(),
                task.getTrace());
        TaskEnd.Builder end = TaskEnd.newBuilder()
                .setNumber(task.getNumber())
                .setWallS((System.nanoTime() - started) / 1e9)
                .setCpuS((CLOCKS.getCurrentThreadCpuTime() - startedCpu) / 1e9);
        if (outcome != null) { // null means success without a result or printed output
            byte[] data = Arrays.copyOfRange(outcome, 1, outcome.length);
            // The first byte is 0 for a result, 1 for [result, printed output], and 2 for a failure.
            switch (outcome[0]) {
                case 0 -> succeed(end, data);
                case 1 -> {
                    List<?> values = (List<?>) Payload.decode(data);
                    if (values.get(0) != null) {
                        succeed(end, (byte[]) values.get(0));
                    }
                    end.setOutput((String) values.get(1));
                }
                default -> fail(end, (List<?>) Payload.decode(data));
            }
        }
        return end;
    }

    /** Stores the handler's encoded result, or the [answer, reason] of a check. */
    private void succeed(TaskEnd.Builder end, byte[] result) {
        if (task.getIsQuestion()) {
            List<?> fields = (List<?>) Payload.decode(result);
            end.setAnswer((String) fields.get(0)).setWhy((String) fields.get(1));
        } else {
            end.setResult(ByteString.copyFrom(result));
        }
    }

    /** Stores a failure: [message, stack trace, exception classes, retry delay, is permanent, printed output]. */
    private static void fail(TaskEnd.Builder end, List<?> fields) {
        end.setStatus(TaskEnd.Status.FAILED).setError((String) fields.get(0)).setTraceback((String) fields.get(1));
        for (Object name : (List<?>) fields.get(2)) {
            end.addErrorClasses((String) name);
        }
        if (fields.get(3) != null) {
            end.setRetryAfterS((Double) fields.get(3));
        }
        end.setIsFinal((Boolean) fields.get(4));
        if (fields.get(5) != null) {
            end.setOutput((String) fields.get(5));
        }
    }
}
